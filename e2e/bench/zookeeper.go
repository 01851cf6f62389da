package main

import (
	"bufio"
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"slices"
	"sync/atomic"
	"time"

	"github.com/coordd/coordd/coordd/local"
	"github.com/coordd/coordd/e2e/internal/cluster"
	"github.com/coordd/coordd/e2e/internal/experiment"
	"github.com/coordd/coordd/e2e/must"
)

// zookeeperJar is where Debian's package installs ZooKeeper.
const zookeeperJar = "/usr/share/java/zookeeper.jar"

// addZooKeeper measures ZooKeeper for some workloads if it is installed: one server, which syncs each
// write to the disk as the others do, and answers reads from its own memory.
func (b *bench) addZooKeeper(t *experiment.T, workloads []*workload, znodes int) {
	rows := slices.DeleteFunc(workloads, func(w *workload) bool { return w.zookeeper == nil })
	if len(rows) == 0 {
		return
	}
	if _, err := os.Stat(zookeeperJar); err != nil {
		progress("ZooKeeper is not installed, and not measured: apt-get install zookeeper\n")
		return
	}
	z := startZooKeeper(t)
	progress("loading: ZooKeeper")
	var loaded atomic.Int64
	z.run(t, create, func() (int, bool) {
		i := int(loaded.Add(1)) - 1
		return i, i < znodes
	})
	for range b.pairs {
		for _, w := range rows {
			progress("%s: ZooKeeper", w.Name)
			end := time.Now().Add(b.coordd.duration)
			found := measure(func(t *experiment.T, _ *system) result {
				return z.run(t, w.zookeeper, func() (int, bool) { return rand.IntN(znodes), time.Now().Before(end) })
			}).withPeak(t, z.system)
			w.Results["ZooKeeper"] = append(w.Results["ZooKeeper"], found)
		}
	}
}

// zookeeper is a running server with sessions. It answers the requests of each session in order.
type zookeeper struct {
	*system
	sessions [100]*bufio.ReadWriter
}

// startZooKeeper starts a server until the end of the experiment.
func startZooKeeper(t *experiment.T) *zookeeper {
	port, dir := must.Get(local.TakePorts(1))[0], t.TempDir()
	config := fmt.Sprintf("tickTime=2000\ndataDir=%s/data\nclientPort=%d\nclientPortAddress=127.0.0.1\nmaxClientCnxns=0\nadmin.enableServer=false\n", dir, port)
	t.Check(os.WriteFile(dir+"/config", []byte(config), 0o600))
	server := &cluster.Member{Name: "ZooKeeper", Program: "java", LogFile: dir + "/log"}
	t.Check(server.Start("-cp", zookeeperJar, "org.apache.zookeeper.server.quorum.QuorumPeerMain", dir+"/config"))
	t.Cleanup(server.Kill)
	z, deadline := &zookeeper{system: system{}.only(server)}, time.Now().Add(time.Minute)
	for i := 0; i < len(z.sessions); {
		if err := experiment.Run(t, func(*experiment.T) { z.sessions[i] = dialZooKeeper(t, port) }); err == nil {
			i++
		} else if t.Sleep(100 * time.Millisecond); time.Now().After(deadline) {
			t.Fatalf("ZooKeeper does not create a session: %w", err)
		}
	}
	return z
}

// dialZooKeeper returns a session, which ends with ctx.
func dialZooKeeper(ctx context.Context, port int) *bufio.ReadWriter {
	conn := must.Get(net.Dial("tcp", fmt.Sprint("127.0.0.1:", port)))
	context.AfterFunc(ctx, func() { conn.Close() })
	conn.SetDeadline(time.Now().Add(2 * time.Second)) // a server that is still starting may never answer
	defer conn.SetDeadline(time.Time{})
	must.Get(conn.Write(connectRequest))
	readMessage(conn)
	return bufio.NewReadWriter(bufio.NewReader(conn), bufio.NewWriter(conn))
}

// run runs ten clients in each session, while next returns a znode.
func (z *zookeeper) run(t *experiment.T, op zkOperation, next func() (znode int, ok bool)) result {
	const clients = 10
	begin, took := z.usage(t), make([][]time.Duration, len(z.sessions))
	t.Each(len(z.sessions), func(i int) {
		for session, sent := z.sessions[i], clients; sent == clients; {
			begun := time.Now()
			for sent = 0; sent < clients; sent++ {
				znode, ok := next()
				if !ok {
					break
				}
				session.Write(op(fmt.Appendf(nil, "/%015d", znode))) // Flush returns its error
			}
			t.Check(session.Flush())
			for range sent {
				if m := readMessage(session); len(m) <= replyHeaderBytes { // a refusal has only the header
					t.Fatalf("ZooKeeper refuses a request: %x", m)
				}
				took[i] = append(took[i], time.Since(begun))
			}
		}
	})
	end, all := z.usage(t), slices.Concat(took...)
	return end.since(begin, len(all)).latencies(all)
}

// The part of ZooKeeper's protocol that the load needs, from zookeeper.jute. Numbers are
// big-endian. Strings, buffers and messages begin with their length.

const (
	opCreate   int32 = 1
	opGetData  int32 = 4
	opSetData  int32 = 5
	anyVersion int32 = -1

	replyHeaderBytes = 16 // xid, zxid, err
)

func readMessage(r io.Reader) []byte {
	var size [4]byte
	must.Get(io.ReadFull(r, size[:]))
	m := make([]byte, binary.BigEndian.Uint32(size[:]))
	must.Get(io.ReadFull(r, m))
	return m
}

// jute encodes numbers of 4 or 8 bytes, truth values and buffers.
func jute(values ...any) (data []byte) {
	for _, v := range values {
		if buffer, ok := v.([]byte); ok {
			data = append(binary.BigEndian.AppendUint32(data, uint32(len(buffer))), buffer...)
		} else {
			data = must.Get(binary.Append(data, binary.BigEndian, v))
		}
	}
	return data
}

// connectRequest has a version, the last transaction seen, a timeout in ms, a session and its password.
var connectRequest = jute(jute(int32(0), int64(0), int32(30_000), int64(0), make([]byte, 16)))

// requestOf encodes an operation. Its xid is always 0, because responses come in order.
func requestOf(op int32, body []byte) []byte { return jute(append(jute(int32(0), op), body...)) }

// zkOperation returns the request for a path.
type zkOperation func(path []byte) []byte

func getData(path []byte) []byte { return requestOf(opGetData, jute(path, false)) }

func setData(path []byte) []byte { return requestOf(opSetData, jute(path, value, anyVersion)) }

func create(path []byte) []byte {
	const allowAll, persistent = int32(31), int32(0)
	return requestOf(opCreate, jute(path, value, int32(1), allowAll, []byte("world"), []byte("anyone"), persistent))
}
