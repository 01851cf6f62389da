package main

import (
	"os"
	"path/filepath"
	"strings"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/coordd/local"
	"github.com/coordd/coordd/e2e/internal/cluster"
	"github.com/coordd/coordd/e2e/internal/experiment"
	"github.com/coordd/coordd/e2e/must"
	"github.com/coordd/coordd/recipes"
)

// stage is a cluster with its files.
type stage struct {
	bin    string // directory of coordd and coordctl
	dir    string
	store  *cluster.Cluster
	access []string // variables of coordctl
}

// newStage starts a new cluster in a directory, which it creates. The cluster ends with the experiment.
func newStage(t *experiment.T, bin, dir string, size int) *stage {
	t.Check(os.MkdirAll(dir, 0o700))
	store := must.Get(cluster.Start(t, cluster.Spec{Program: filepath.Join(bin, "coordd"), Size: size, Dir: dir}))
	t.Cleanup(store.Kill)
	return &stage{bin, dir, store, must.Get(cluster.Environ(dir))}
}

// in returns a path in the stage's directory.
func (s *stage) in(name string) string { return filepath.Join(s.dir, name) }

// link returns endpoints that lead to the members until cut is called. Then nothing passes, and no connection ends.
func (s *stage) link(t *experiment.T) (endpoints []string, cut func()) {
	var links []*local.Proxy
	for _, m := range s.store.Members {
		scheme, address, _ := strings.Cut(m.ClientURL, "://")
		link := must.Get(local.StartProxy(address))
		t.Cleanup(link.Close)
		links, endpoints = append(links, link), append(endpoints, scheme+"://"+link.Address())
	}
	return endpoints, func() {
		for _, link := range links {
			link.Hold(local.Requests | local.Replies)
		}
	}
}

func newClient(t *experiment.T, endpoints []string) *clientv3.Client {
	c := must.Get(clientv3.New(cluster.Config(endpoints...)))
	t.Cleanup(func() { c.Close() })
	return c
}

func newSession(t *experiment.T, endpoints []string, ttlSeconds int64) *recipes.Session {
	return must.Get(recipes.NewSession(t, newClient(t, endpoints), &recipes.SessionOptions{TTLSeconds: ttlSeconds}))
}
