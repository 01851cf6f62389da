package main

import (
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/coordd/coordd/coordd/local"
	"github.com/coordd/coordd/e2e/internal/cluster"
	"github.com/coordd/coordd/e2e/internal/experiment"
	"github.com/coordd/coordd/e2e/must"
)

// behind measures a follower or an observer that missed one percent of the keys. It stops the server, rewrites the keys,
// and lets the leader discard that part of its log. Then it counts all bytes that the servers exchange until the server
// has caught up.
func behind(keys int, observer bool) measure {
	return func(t *experiment.T, s *system) result {
		var links []*local.Proxy // in front of all members
		front := func(listen string) string {
			link := must.Get(local.StartProxy(strings.TrimPrefix(listen, "http://")))
			t.Cleanup(link.Close)
			links = append(links, link)
			return "http://" + link.Address()
		}
		spec := cluster.Spec{Size: 3, Plain: true, PeerFront: front, Flags: []string{"--snapshot-catchup-entries", "10"}}
		if observer {
			spec.Size = 1
		}
		s = s.start(t, spec)
		others := s.followers(t)
		if observer {
			others = s.fronts(t, 1, "--data-dir", t.TempDir()).Members
		}
		leader, late := s.leader(t), others[0]
		all := s.only(append(others, leader)...)
		fill(t, s, keys)
		all.agree(t)
		all.rest(t)
		late.Kill()
		rewrite := each(keys/100, func(k int) *pb.RequestOp { return putOp(keyAt(k*100), value, 0) })
		rewrite.clients, rewrite.connections = 1, 1 // concurrent requests would share entries of the log
		rewrite.exhaust(t, s.only(leader))
		t.Sleep(2 * time.Second) // a flush of the store truncates the log
		before := carried(links)
		return measure(func(t *experiment.T, all *system) result {
			launch(t, late)
			size := all.agree(t)
			if !strings.Contains(must.Get(late.Output()), "received a snapshot") {
				t.Fatalf("the server caught up from the log, without a store")
			}
			return result{received: 100 * float64(carried(links)-before) / float64(size)}
		}).withPeak(t, all)
	}
}

func carried(links []*local.Proxy) (bytes int64) {
	for _, p := range links {
		bytes += p.Carried()
	}
	return bytes
}

// agree waits until all members have the same revision, and returns the bytes in use in one
// member's store.
func (s *system) agree(t *experiment.T) (size int64) {
	client := s.client(t)
	for ; ; t.Sleep(50 * time.Millisecond) {
		revisions := map[int64]bool{}
		for _, m := range s.Members {
			status := must.Get(client.Status(t, m.ClientURL))
			revisions[status.Header.Revision] = true
			size = status.DbSizeInUse
		}
		if len(revisions) == 1 {
			return size
		}
	}
}
