package bootstrap_test

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/coordd/coordd/coordd/internal/cluster/bootstrap"
	"github.com/coordd/coordd/coordd/internal/cluster/identity"
	"github.com/coordd/coordd/coordd/internal/cluster/member"
	"github.com/coordd/coordd/coordd/internal/transport/peer"
	"github.com/coordd/coordd/proto/coordpb"
)

// memory is a [bootstrap.Memory] without a disk.
type memory struct {
	seen identity.Sightings
	err  error
}

func (m *memory) Sightings() identity.Sightings { return m.seen }
func (*memory) Advise(identity.Sighting) string { return "Decide" }

func (m *memory) Remember(saw identity.Sightings) error {
	m.seen = m.seen.With(saw...)
	return m.err
}

const here, there, voter = "http://192.0.2.1:2380", "http://192.0.2.2:2380", "http://192.0.2.3:2380"

// answers is a network: it has the answers by URL.
type answers map[string]*coordpb.MembersResponse

// newSearch returns the search of a new process whose list names only itself.
func (n answers) newSearch(m *memory) *bootstrap.Search {
	self := []string{here}
	return &bootstrap.Search{
		Process: 1, URLs: self, Advertised: self, Listen: self, Memory: m, Meet: n.meet,
		Logger: slog.New(slog.DiscardHandler), Interval: 2 * time.Second, Quiet: 10 * time.Second,
	}
}

func (n answers) meet(_ context.Context, urls []string, _ *coordpb.MembersRequest) (results []peer.HandshakeResult) {
	for _, m := range member.At(urls) {
		result := peer.HandshakeResult{From: m, Response: n[m.Name]}
		if result.Response == nil {
			result.Err = errors.New("no answer")
		}
		results = append(results, result)
	}
	return results
}

func founds(t *testing.T, s *bootstrap.Search) bool {
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	cluster, err := s.Run(ctx)
	return cluster == nil && err == nil
}

func TestNobodyFoundsAfterASighting(t *testing.T) {
	for name, tc := range map[string]struct {
		show      func(*bootstrap.Search, answers)
		refutable bool
	}{
		"an observer calls": {func(s *bootstrap.Search, _ answers) {
			_, _ = s.Members(t.Context(), &coordpb.MembersRequest{PeerUrls: []string{voter}, Caller: &coordpb.Machine{PeerUrls: []string{there}}})
		}, true},
		"a listed member waits": {func(s *bootstrap.Search, n answers) {
			s.URLs = []string{here, there}
			n[there] = &coordpb.MembersResponse{
				ClusterId: 7, Machine: &coordpb.Machine{Id: 2, LogId: 2, Waits: true}, Members: []*coordpb.Member{{Id: 3, PeerUrls: []string{voter}}},
			}
		}, true},
		"a machine with another secret calls": {func(s *bootstrap.Search, _ answers) {
			call := &identity.Sighting{Kind: identity.TLSFailure, At: time.Now(), Where: "192.0.2.2"}
			s.OtherSecret = func() *identity.Sighting { return call }
		}, false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				m, network, empty := &memory{}, answers{}, &coordpb.MembersResponse{}
				first := network.newSearch(m)
				tc.show(first, network)
				if founds(t, first) {
					t.Fatal("the process that saw the cluster founds another one")
				}
				for _, later := range []answers{{}, {there: empty}, {voter: empty}} {
					s := later.newSearch(m)
					if founds(t, s) || !strings.Contains(s.Reason(), "192.0.2.2") || !strings.HasSuffix(s.Reason(), "Decide") {
						t.Fatalf("with the answers %v, the reason is %q", later, s.Reason())
					}
				}
				if got := founds(t, answers{there: empty, voter: empty}.newSearch(m)); got != tc.refutable {
					t.Errorf("after all machines were erased, it founds a cluster: %t", got)
				}
			})
		})
	}
}

func TestSearchWaitsWhileItsDiskFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := answers{}.newSearch(&memory{err: errors.New("no space")})
		if founds(t, s) || s.Reason() != "no space" {
			t.Errorf("the reason is %q", s.Reason())
		}
	})
}
