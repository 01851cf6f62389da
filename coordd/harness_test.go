package coordd

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/coordd/internal/storage/datadir"
	"github.com/coordd/coordd/coordd/internal/storage/disk"
)

var quiet = slog.New(slog.DiscardHandler)

func freeURL(t *testing.T) string {
	t.Helper()
	return "http://" + freeAddress(t)
}

// machine returns the settings of a machine with its own data directory and ports.
func machine(t *testing.T, name string) Config {
	t.Helper()
	cfg := Defaults()
	cfg.Name, cfg.DataDir = name, t.TempDir()
	cfg.ListenClientURLs = []string{"http://127.0.0.1:0"}
	cfg.AdvertiseClientURLs = cfg.ListenClientURLs
	cfg.ListenPeerURLs = []string{freeURL(t)}
	cfg.InitialAdvertisePeerURLs = cfg.ListenPeerURLs
	return cfg
}

func firstSegment(t *testing.T, dir datadir.Layout) string {
	t.Helper()
	names, err := disk.OS().List(dir.Log())
	if err != nil || len(names) == 0 {
		t.Fatalf("segments %v, %v", names, err)
	}
	return dir.Log() + "/" + names[0]
}

// trio is a cluster of three members in this process.
type trio struct {
	cfgs    [3]Config
	servers [3]*Server
}

// startTrio starts three members that compare their chains often. The last one has its log in a separate directory.
func startTrio(t *testing.T) *trio {
	t.Helper()
	c := new(trio)
	var initial []string
	for i := range c.cfgs {
		cfg := machine(t, fmt.Sprintf("n%d", i))
		cfg.ChainCheckTime = 100 * time.Millisecond
		initial = append(initial, cfg.Name+"="+cfg.ListenPeerURLs[0])
		c.cfgs[i] = cfg
	}
	c.cfgs[2].WALDir = t.TempDir()
	for i := range c.cfgs {
		c.cfgs[i].InitialCluster = strings.Join(initial, ",")
		c.start(t, i)
		t.Cleanup(func() { c.stop(i) })
	}
	for i := range c.cfgs {
		c.awaitReady(t, i)
	}
	return c
}

func (c *trio) start(t *testing.T, i int) {
	t.Helper()
	server, err := Start(c.cfgs[i], quiet)
	if err != nil {
		t.Fatal(err)
	}
	c.servers[i] = server
}

// stop stops a member if it runs.
func (c *trio) stop(i int) {
	if c.servers[i] != nil {
		c.servers[i].Stop()
		c.servers[i] = nil
	}
}

func (c *trio) awaitReady(t *testing.T, i int) {
	t.Helper()
	select {
	case <-c.servers[i].Ready():
	case <-time.After(time.Minute):
		t.Fatalf("member %d is not ready", i)
	}
}

func (c *trio) put(t *testing.T, i int, key string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	if _, err := c.servers[i].replica.Node.Propose(ctx, &pb.PutRequest{Key: []byte(key), Value: []byte("v")}); err != nil {
		t.Fatal(err)
	}
}

func (c *trio) checkHas(t *testing.T, i int, keys ...string) {
	t.Helper()
	for _, key := range keys {
		got, err := c.servers[i].storage.Store.Range(t.Context(), &pb.RangeRequest{Key: []byte(key)})
		if err != nil || got.Count != 1 {
			t.Errorf("member %d returns %v for key %s, %v", i, got, key, err)
		}
	}
}

// leaderOf returns the member that leads.
func leaderOf(t *testing.T, servers []*Server) (leader *Server, others []*Server) {
	t.Helper()
	for deadline := time.After(time.Minute); leader == nil; {
		others = nil
		changed := servers[0].replica.Node.Changed()
		for _, s := range servers {
			if s.replica.Node.Status().IsLeader() {
				leader = s
			} else {
				others = append(others, s)
			}
		}
		if leader == nil {
			select {
			case <-changed:
			case <-deadline:
				t.Fatal("the cluster has no leader after a minute")
			}
		}
	}
	return leader, others
}

func connectTo(t *testing.T, s *Server) *clientv3.Client {
	t.Helper()
	client, err := clientv3.New(clientv3.Config{Endpoints: s.ClientURLs()})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { client.Close() })
	return client
}
