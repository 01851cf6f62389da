package coordd

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/coordd/coordd/coordd/disk"
	"github.com/coordd/coordd/coordd/member"
	"github.com/coordd/coordd/coordd/peer"
	"github.com/coordd/coordd/coordd/raftnode"
	"github.com/coordd/coordd/coordd/rpc"
	"github.com/coordd/coordd/coordd/snap"
	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/proto/coordpb"
	"github.com/coordd/coordd/proto/coordv1"
)

// An observer is a Server that has a copy of the store but is not a member of the cluster. It has no log: its source, a
// member or another observer, sends every committed entry after the last one in the copy.
//
//	<data-dir>/observer/lock
//	<data-dir>/observer/<cluster-id>/  the copy, in the files of package snap
//
// Without --data-dir, the copy is in memory. A machine of --join has its copy where a member has its store.

// ErrNoSource: no source of an observer answers.
var ErrNoSource = errors.New("coordd: no source of --observe answers")

func (c *Config) observes() bool { return len(c.Observe) > 0 }

func (c *Config) validateObserver() error {
	if !c.observes() {
		return nil
	}
	switch {
	case c.ForceNewCluster:
		return fmt.Errorf("%w: --observe with --force-new-cluster: an observer is no member", ErrConfig)
	case c.WALDir != "":
		return fmt.Errorf("%w: --observe with --wal-dir: an observer has no log", ErrConfig)
	case c.ObserveMaxLag <= 0:
		return fmt.Errorf("%w: --observe-max-lag is %s: give the longest lag of a ready observer, such as 5s", ErrConfig, c.ObserveMaxLag)
	}
	return nil
}

// openCopy opens the observer's copy of the cluster that its sources belong to.
func openCopy(cfg *Config, peerTLS peer.ClientTLS, log *slog.Logger) (s *storage, err error) {
	var sources []*coordpb.Member
	for _, url := range cfg.Observe {
		if _, err := member.ParseURL(url); err != nil {
			return nil, fmt.Errorf("%w: --observe: %w", ErrConfig, err)
		}
		sources = append(sources, &coordpb.Member{Name: url, PeerUrls: []string{url}})
	}
	cluster, err := askMembers(context.Background(), peerTLS, sources, func(*coordpb.MembersResponse) error { return nil })
	if err != nil {
		return nil, fmt.Errorf("%w; give the peer URLs of members, not their client URLs: %w", ErrNoSource, err)
	}
	s = &storage{fs: disk.OS(), clusterID: cluster.ClusterId, memberID: member.RandomID(), inMemory: cfg.DataDir == ""}
	defer func() {
		if err != nil {
			s.close() // err is the cause; an error from close would hide it
			s = nil
		}
	}()
	root := filepath.Join(cfg.DataDir, "observer")
	if s.inMemory {
		s.fs = disk.NewVolatile()
	}
	if err := s.fs.MkdirAll(root); err != nil {
		return s, fmt.Errorf("coordd: --data-dir %s: %w", cfg.DataDir, err)
	}
	if s.lock, err = s.fs.Lock(filepath.Join(root, "lock")); err != nil {
		return s, fmt.Errorf("coordd: --data-dir %s: %w", cfg.DataDir, err)
	}
	if s.snaps, err = snap.Open(s.fs, filepath.Join(root, strconv.FormatUint(s.clusterID, 16))); err != nil {
		return s, err
	}
	s.store, err = s.installer().OpenCopy(cluster.Members, log)
	return s, err
}

func (s *Server) newSource() *peer.Source {
	patience := 2 * s.cfg.ElectionTimeout
	if s.cfg.joins() { // its clients should not wait longer than those of a member
		patience = s.cfg.ElectionTimeout
	}
	return peer.NewSource(peer.SourceConfig{
		Self: s.self, URLs: s.sourceURLs, Others: s.knownURLs, Patience: patience,
		Snapshots: s.storage.snaps, Store: s.storage.store, Observers: s.describe,
	})
}

// sourceURLs returns the sources of --observe. With --join, it prefers the connected members: listed machines may be lost.
func (s *Server) sourceURLs() (urls []string) {
	for _, m := range s.storage.store.Members() {
		if s.cfg.joins() && !s.transport.ActiveSince(m.GetId()).IsZero() {
			urls = append(urls, m.GetPeerUrls()...)
		}
	}
	if len(urls) == 0 {
		return s.cfg.Observe
	}
	return urls
}

// observerMetrics returns the metrics of an observer and of the server that feeds it.
func (s *Server) observerMetrics() []prometheus.Collector {
	gauge := func(name, help string, value func() float64) prometheus.Collector {
		return prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help}, value)
	}
	all := []prometheus.Collector{
		gauge("coordd_observers", "Observers that get their entries from this server, directly or from one another.",
			func() float64 { return float64(len(s.observers.List())) }),
	}
	if s.source == nil {
		return all
	}
	return append(all,
		gauge("coordd_observer_has_source", "Whether this observer is connected to a source: 1 or 0.", func() float64 {
			if s.source.ActiveSince(0).IsZero() {
				return 0
			}
			return 1
		}),
		gauge("coordd_observer_lag_entries", "Log entries that the source has applied and this observer has not.",
			func() float64 { return max(0, float64(s.source.Newest())-float64(s.applied())) }))
}

// maxLag returns how long a linearizable read of a ready server may take.
func (s *Server) maxLag() time.Duration {
	if s.cfg.observes() {
		return s.cfg.ObserveMaxLag
	}
	return requestTimeout(&s.cfg)
}

// describe tells the source about this observer and those that it feeds.
func (s *Server) describe(source string) []*coordv1.Observer {
	return append([]*coordv1.Observer{{
		Id: s.storage.memberID, Name: s.cfg.Name, ClientUrls: s.advertised(), Source: source, AppliedIndex: s.applied(),
		MayVote: s.cfg.mayVote(), PeerUrls: s.cfg.InitialAdvertisePeerURLs, Zone: s.cfg.Zone,
	}}, s.observers.List()...)
}

// observe follows the sources until Stop.
func (s *Server) observe() {
	err := s.source.Run(s.ctx, s.node)
	if err == nil {
		return
	}
	if !s.storage.inMemory {
		err = errors.Join(err, os.Remove(s.storage.snaps.Store()))
	}
	if s.cfg.joins() {
		s.log.Warn("this observer's copy differs from the cluster; getting a new one", "error", err)
		s.failWith(fmt.Errorf("%w: this observer needs a new copy", ErrRestart))
		return
	}
	s.failWith(fmt.Errorf("coordd: this observer's copy differs from the cluster, for example after a restore: restart the observer to get a new copy: %w", err))
}

// feed opens a feed for an observer. It compares the histories at the observer's last entry.
func (s *Server) feed(ctx context.Context, observer uint64, at kvcore.Link) (*raftnode.Feed, error) {
	if s.storage.store.Corrupt(s.storage.memberID) {
		return nil, errDamaged
	}
	if err := s.reach(ctx, at.Index); err != nil {
		return nil, err
	}
	index, err := peer.FeedAfter(s.storage.store, at)
	if err != nil {
		return nil, err
	}
	return s.node.Feed(observer, index), nil
}

// memberStore gets the store of the first member that has written the entry atLeast to its disk.
func (s *Server) memberStore(ctx context.Context, atLeast uint64) (file rpc.StoreFile, err error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout(&s.cfg))
	defer cancel()
	var reasons []string
	if !repeat(ctx, raftnode.FlushInterval/5, func() bool {
		reasons = nil
		for _, m := range s.storage.store.Members() {
			store, err := s.transport.Store(s.ctx, m.Id, atLeast)
			if err == nil {
				file = rpc.StoreFile{Index: store.Index, Bytes: store.Bytes, WriteTo: store.WriteTo, Close: store.Close}
				return true
			}
			reasons = append(reasons, m.Name+": "+status.Convert(err).Message())
		}
		return false
	}) {
		text := "coordd: no member sends its store to this observer: " + strings.Join(reasons, "; ")
		return file, status.Error(codes.Unavailable, text)
	}
	return file, nil
}

// awaitCopy closes ready when the observer has a current copy.
func (s *Server) awaitCopy() {
	if repeat(s.ctx, publishRetryInterval, func() bool { return s.node.ReadIndex(s.ctx) == nil }) {
		s.awaitFormed()
		close(s.ready)
	}
}
