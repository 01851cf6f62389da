package main

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/coordd/coordd/cmd/local/proxy"
	"github.com/coordd/coordd/e2e/cluster"
	"github.com/coordd/coordd/e2e/trial"
)

// fronts are proxies in front of all members. They count the bytes that the members exchange.
type fronts []*proxy.Proxy

func (f *fronts) add(listen string) string {
	p, err := proxy.Start(strings.TrimPrefix(listen, "http://"))
	if err != nil {
		panic(err) // no free port on loopback
	}
	*f = append(*f, p)
	return "http://" + p.Address()
}

func (f fronts) carried() (bytes int64) {
	for _, p := range f {
		bytes += p.Carried()
	}
	return bytes
}

// behind measures a follower or an observer that missed one percent of the keys. It stops the server, rewrites the keys,
// and lets the leader discard that part of its log. Then it counts all bytes that the servers exchange until the server
// has caught up.
func behind(keys int, value []byte, observer bool) measure {
	return func(t *trial.T, of *side, _ time.Duration) result {
		var links fronts
		t.Cleanup(func() {
			for _, p := range links {
				p.Close()
			}
		})
		spec := cluster.Spec{Size: 3, PeerFront: links.add, Flags: []string{"--snapshot-catchup-entries", "10"}}
		var in *tiers
		if observer {
			spec.Size = 1
			in = startTiers(t, of, spec, 1, "--data-dir", filepath.Join(of.dir, "observer"))
		} else {
			in = startTiers(t, of, spec, 0)
		}
		fill(t, in.members, keys, value)
		leader, late := in.members.leader(t), in.fronts.cluster.Members[0]
		if late == leader {
			late = in.fronts.cluster.Members[1]
		}
		in.all.agree(t)
		in.all.rest(t)
		late.Kill()
		each(keys/100, func(k int) *pb.RequestOp { return putOp(keyAt(k*100), value, 0) }).exhaust(t, in.members.only(leader))
		t.Pause(2 * time.Second) // a flush of the store truncates the log
		before, begin := links.carried(), time.Now()
		t.Check(late.Start())
		t.Check(late.AwaitReady(t))
		size := in.all.agree(t)
		lasted := time.Since(begin)
		log, err := os.ReadFile(late.LogFile)
		t.Check(err)
		if !bytes.Contains(log, []byte("received a store")) {
			t.Check(errors.New("the server caught up from the log, without a store"))
		}
		return result{took: lasted.Seconds(), received: 100 * float64(links.carried()-before) / float64(size)}
	}
}

// agree waits until all members have the same revision, and returns the bytes in use in one
// member's store.
func (s *side) agree(t *trial.T) (size int64) {
	client := s.connect(t, 1)[0]
	for ; ; t.Pause(50 * time.Millisecond) {
		revisions := map[int64]bool{}
		for _, m := range s.cluster.Members {
			status, err := client.Status(t, m.ClientURL)
			t.Check(err)
			revisions[status.Header.Revision] = true
			size = status.DbSizeInUse
		}
		if len(revisions) == 1 {
			return size
		}
	}
}
