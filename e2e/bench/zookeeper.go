package main

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/coordd/coordd/cmd/local/ports"
	"github.com/coordd/coordd/e2e/trial"
)

// zookeeperJar is where Debian's package installs ZooKeeper.
const zookeeperJar = "/usr/share/java/zookeeper.jar"

// addZooKeeper measures ZooKeeper for some rows if it is installed: one server, which syncs each
// write to the disk as the others do, and answers reads from its own memory.
func (b *bench) addZooKeeper(t *trial.T) {
	const puts, gets = "put, 1,000 clients", "range of one key, serializable, 1,000 clients"
	if !b.run.MatchString(puts) && !b.run.MatchString(gets) {
		return
	}
	if _, err := os.Stat(zookeeperJar); errors.Is(err, fs.ErrNotExist) {
		progress("ZooKeeper is not installed, and not measured: apt-get install zookeeper\n")
		return
	}
	z := startZooKeeper(t, b.dir)
	znodes, value := 1_000_000/b.shrink, randomValue(valueBytes)
	progress("loading: ZooKeeper")
	var next atomic.Int64
	z.run(t, 0, func() []byte {
		if i := int(next.Add(1)) - 1; i < znodes {
			return create(i, value)
		}
		return nil
	})
	for range b.pairs {
		for name, o := range map[string]struct {
			request func(znode int) []byte
			least   int // bytes of the answer
		}{puts: {func(i int) []byte { return setData(i, value) }, statBytes}, gets: {getData, valueBytes + statBytes}} {
			if !b.run.MatchString(name) {
				continue
			}
			progress("%s: ZooKeeper", name)
			end := sync.OnceValue(func() time.Time { return time.Now().Add(b.duration) }) // from the first request on
			b.table.of(name).add("ZooKeeper", z.run(t, o.least, func() []byte {
				if time.Now().After(end()) {
					return nil
				}
				return o.request(rand.IntN(znodes))
			}))
		}
	}
}

// zookeeper is a running server.
type zookeeper struct {
	processes
	address string
}

// startZooKeeper starts a server until the end of the trial.
func startZooKeeper(t *trial.T, dir string) *zookeeper {
	port, err := ports.Take(1)
	t.Check(err)
	data := filepath.Join(dir, "zookeeper")
	config := fmt.Sprintf("tickTime=2000\ndataDir=%s\nclientPort=%d\nclientPortAddress=127.0.0.1\nmaxClientCnxns=0\nadmin.enableServer=false\n", data, port[0])
	t.Check(errors.Join(os.Mkdir(data, 0o700), os.WriteFile(data+".cfg", []byte(config), 0o600)))
	server := exec.CommandContext(t, "java", "-cp", zookeeperJar, "org.apache.zookeeper.server.quorum.QuorumPeerMain", data+".cfg")
	t.Check(server.Start())
	t.Cleanup(func() {
		server.Process.Kill()
		server.Wait()
		os.RemoveAll(data)
	})
	z := &zookeeper{processes{server.Process.Pid}, fmt.Sprintf("127.0.0.1:%d", port[0])}
	for deadline := time.Now().Add(30 * time.Second); ; t.Pause(100 * time.Millisecond) {
		conn, err := dialZooKeeper(z.address)
		if err == nil {
			conn.Close()
			return z
		}
		if time.Now().After(deadline) {
			t.Check(fmt.Errorf("ZooKeeper does not answer: %w", err))
		}
	}
}

// run runs 1,000 clients on 100 connections until request returns nil. Each answer must have at least least bytes.
func (z *zookeeper) run(t *trial.T, least int, request func() []byte) result {
	const clientsEach = 10
	var connections [100]*zkConn
	for i := range connections {
		var err error
		connections[i], err = dialZooKeeper(z.address)
		t.Check(err)
		defer connections[i].Close()
	}
	begin := z.usage(t)
	g, ctx := errgroup.WithContext(t)
	took := make([][]time.Duration, len(connections))
	for i, c := range connections {
		g.Go(func() error {
			defer context.AfterFunc(ctx, func() { c.Close() })()
			for sent := clientsEach; sent == clientsEach; {
				begun := time.Now()
				for sent = 0; sent < clientsEach; sent++ {
					r := request()
					if r == nil {
						break
					}
					c.w.Write(r) // Flush returns its error
				}
				if err := c.w.Flush(); err != nil {
					return err
				}
				for range sent {
					if err := c.answer(least); err != nil {
						return err
					}
					took[i] = append(took[i], time.Since(begun))
				}
			}
			return nil
		})
	}
	t.Check(g.Wait())
	end := z.usage(t)
	all := slices.Concat(took...)
	r := end.since(begin, len(all))
	r.latencies(all)
	r[resident] = z.resident(t)
	return r
}

// zkConn is a session. The server answers its requests in order.
type zkConn struct {
	net.Conn
	r *bufio.Reader
	w *bufio.Writer
}

// The part of ZooKeeper's protocol that the load needs, from zookeeper.jute. Numbers are
// big-endian. Strings, buffers and messages begin with their length.

const (
	opCreate   int32 = 1
	opGetData  int32 = 4
	opSetData  int32 = 5
	anyVersion int32 = -1

	replyHeaderBytes = 16 // xid, zxid, err
	statBytes        = 68
)

func dialZooKeeper(address string) (*zkConn, error) {
	conn, err := net.Dial("tcp", address)
	if err != nil {
		return nil, err
	}
	c := &zkConn{conn, bufio.NewReader(conn), bufio.NewWriter(conn)}
	_, err = conn.Write(connectRequest)
	if err == nil {
		_, err = c.message()
	}
	if err != nil {
		conn.Close()
		return nil, fmt.Errorf("ZooKeeper does not create a session: %w", err)
	}
	return c, nil
}

func (c *zkConn) message() ([]byte, error) {
	var size [4]byte
	if _, err := io.ReadFull(c.r, size[:]); err != nil {
		return nil, err
	}
	m := make([]byte, binary.BigEndian.Uint32(size[:]))
	_, err := io.ReadFull(c.r, m)
	return m, err
}

// answer reads a response. It fails if that is an error, or shorter than least bytes after the
// header.
func (c *zkConn) answer(least int) error {
	m, err := c.message()
	if err != nil {
		return err
	}
	if len(m) >= replyHeaderBytes {
		if code := int32(binary.BigEndian.Uint32(m[replyHeaderBytes-4:])); code != 0 {
			return fmt.Errorf("ZooKeeper answers with error %d", code)
		}
	}
	if len(m) < replyHeaderBytes+least {
		return fmt.Errorf("ZooKeeper answers with %d bytes", len(m))
	}
	return nil
}

// jute encodes numbers of 4 or 8 bytes, truth values and buffers.
func jute(values ...any) (data []byte) {
	for _, v := range values {
		if buffer, ok := v.([]byte); ok {
			data = append(binary.BigEndian.AppendUint32(data, uint32(len(buffer))), buffer...)
			continue
		}
		var err error
		if data, err = binary.Append(data, binary.BigEndian, v); err != nil {
			panic(err)
		}
	}
	return data
}

// connectRequest has a version, the last transaction seen, a timeout in ms, a session and its password.
var connectRequest = jute(jute(int32(0), int64(0), int32(30_000), int64(0), make([]byte, 16)))

// requestOf encodes an operation. Its xid is always 0, because responses come in order.
func requestOf(op int32, body []byte) []byte { return jute(append(jute(int32(0), op), body...)) }

// znode returns a path of 16 bytes.
func znode(i int) []byte { return fmt.Appendf(nil, "/%015d", i) }

func getData(i int) []byte { return requestOf(opGetData, jute(znode(i), false)) }

func setData(i int, value []byte) []byte {
	return requestOf(opSetData, jute(znode(i), value, anyVersion))
}

func create(i int, value []byte) []byte {
	const allowAll, persistent = int32(31), int32(0)
	return requestOf(opCreate, jute(znode(i), value, int32(1), allowAll, []byte("world"), []byte("anyone"), persistent))
}
