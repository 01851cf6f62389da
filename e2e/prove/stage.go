package main

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/sync/errgroup"

	"github.com/coordd/coordd/cmd/local/proxy"
	"github.com/coordd/coordd/e2e/cluster"
	"github.com/coordd/coordd/e2e/holders"
	"github.com/coordd/coordd/e2e/lincheck"
	"github.com/coordd/coordd/e2e/trial"
	"github.com/coordd/coordd/recipes"
)

const (
	shortTTLSeconds   = 4   // of leases whose expiry trials wait for
	longestTTLSeconds = 32  // of the same on a busy machine
	steadyTTLSeconds  = 600 // of holders without faults
)

// programs are the executables that the arms run.
type programs struct{ server, ctl string }

// stage is a cluster with its files.
type stage struct {
	programs
	dir     string
	store   *cluster.Cluster
	environ []string // of coordctl
}

// newStage starts a new cluster in a folder, which it creates. The cluster ends with the trial.
func newStage(t *trial.T, p programs, dir string, size int) *stage {
	t.Check(os.MkdirAll(dir, 0o700))
	store, err := cluster.Start(t, cluster.Spec{Program: p.server, Size: size, Dir: dir})
	t.Check(err)
	t.Cleanup(store.Kill)
	access, err := cluster.Environ(dir)
	t.Check(err)
	return &stage{programs: p, dir: dir, store: store, environ: append(os.Environ(), access...)}
}

// in returns a path in the stage's folder.
func (s *stage) in(name string) string { return filepath.Join(s.dir, name) }

func (s *stage) coordctl(t *trial.T, args ...string) {
	cmd := exec.CommandContext(t, s.ctl, args...)
	cmd.Env = s.environ
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Check(fmt.Errorf("coordctl %s: %w: %s", strings.Join(args, " "), err, out))
	}
}

// link returns endpoints that lead to the members until cut is called. Then nothing passes, and no connection ends.
func (s *stage) link(t *trial.T) (endpoints []string, cut func()) {
	var links []*proxy.Proxy
	for _, m := range s.store.Members {
		scheme, address, _ := strings.Cut(m.ClientURL, "://")
		link, err := proxy.Start(address)
		t.Check(err)
		t.Cleanup(link.Close)
		links, endpoints = append(links, link), append(endpoints, scheme+"://"+link.Address())
	}
	return endpoints, func() {
		for _, link := range links {
			link.Hold(proxy.Requests | proxy.Replies)
		}
	}
}

func newClient(t *trial.T, endpoints []string) *clientv3.Client {
	c, err := clientv3.New(cluster.Config(endpoints...))
	t.Check(err)
	t.Cleanup(func() { c.Close() })
	return c
}

func newSession(t *trial.T, c *clientv3.Client, ttlSeconds int64) *recipes.Session {
	s, err := recipes.NewSession(t, c, &recipes.SessionOptions{TTLSeconds: ttlSeconds})
	t.Check(inTime(err))
	return s
}

// each runs n trials at once, as parts of t.
func each(t *trial.T, n int, do func(t *trial.T, i int)) {
	var group errgroup.Group
	for i := range n {
		group.Go(func() error { return trial.Run(t, func(t *trial.T) { do(t, i) }) })
	}
	t.Check(group.Wait())
}

// holder is a holder of a lock that increases the number that the lock protects.
type holder struct {
	*recipes.Hold
	resource  *holders.Resource
	unchecked bool // the resource does not check the token
	name      string
	read      int64
}

// newHolder returns the holder for the results of an acquisition.
func newHolder(t *trial.T, r *holders.Resource, name string, hold *recipes.Hold, err error) *holder {
	t.Check(err)
	return &holder{Hold: hold, resource: r, name: name}
}

// prepare reads the number that the next write increases. With advance, the read raises the mark.
func (h *holder) prepare(t *trial.T, advance bool) {
	answer := h.use(t, holders.Access{Do: lincheck.Read, Unchecked: h.unchecked || !advance})
	if answer.Refused {
		t.Check(errors.New("the resource refused a new holder"))
	}
	h.read = answer.Value
}

func (h *holder) write(t *trial.T) (refused bool) {
	return h.use(t, holders.Access{Do: lincheck.Write, Unchecked: h.unchecked, Value: h.read + 1}).Refused
}

func (h *holder) use(t *trial.T, a holders.Access) (answer holders.Answer) {
	a.Name, a.Token = h.name, h.Token().String()
	t.Check(h.resource.Use(a, &answer))
	return answer
}
