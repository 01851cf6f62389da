package coordd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/coordd/coordd/coordd/damage"
	"github.com/coordd/coordd/coordd/datadir"
	"github.com/coordd/coordd/coordd/disk"
	"github.com/coordd/coordd/coordd/member"
	"github.com/coordd/coordd/coordd/peer"
	"github.com/coordd/coordd/coordd/snap"
	"github.com/coordd/coordd/coordd/wal"
	"github.com/coordd/coordd/proto/coordpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// ErrNobody reports that no other member can provide the data that a damaged member lacks.
var ErrNobody = errors.New("coordd: no other member is available for the rebuild")

// otherwise tells the user what to do when no other member helps.
const otherwise = "Start them; if they are lost for good, restore a backup with 'coordctl snapshot restore', or let a member that is whole go on alone with --force-new-cluster"

// rebuild rebuilds one member from the others. Each step is durable before the next one starts, so
// the rebuild can be restarted after any step.
type rebuild struct {
	cfg    *Config
	log    *slog.Logger
	tls    peer.ClientTLS
	fs     disk.FS
	layout datadir.Layout
	now    time.Time // start of the rebuild; names the directory for damaged data
	report *damage.Report
}

// Rebuild repairs the data of a stopped member from the other members, so that Start can use them.
// It does nothing if the data are sound.
//
// If the log is sound, the member keeps its identity and gets the store of another member. If not,
// the member must not vote again: the cluster removes it and adds a learner in its place, with new
// data. Start completes the rebuild from a record in the data directory: it promotes the learner
// and clears a CORRUPT alarm. A machine with Config.Join becomes an observer instead, and the cluster
// replaces its member. Damaged data are kept in damaged-<time>.
//
// Rebuild fails with [ErrConfig], with [ErrNobody], and if the other members have no quorum without
// this one. A repeated call continues an interrupted rebuild, also after a crash.
func Rebuild(ctx context.Context, cfg Config, log *slog.Logger) error {
	if err := cfg.settle(); err != nil {
		return err
	}
	if cfg.ForceNewCluster {
		return fmt.Errorf("%w: %s with --force-new-cluster: give one of them", ErrConfig, damage.RebuildFlag)
	}
	security, err := openTLS(&cfg, log)
	if err != nil {
		return err
	}
	s := &storage{fs: disk.OS()}
	if err := s.enter(&cfg); err != nil {
		return err
	}
	r := &rebuild{cfg: &cfg, log: log, tls: security.peer.Client, fs: s.fs, layout: cfg.layout(), now: time.Now()}
	return errors.Join(r.run(ctx), s.lock.Close())
}

func (r *rebuild) run(ctx context.Context) (err error) {
	if observed, err := r.layout.Observes(r.fs); err != nil || observed != 0 {
		return err // an observer replaces a damaged copy by itself
	}
	if r.report, err = damage.Examine(r.layout); err != nil {
		return fmt.Errorf("coordd: %w", err)
	}
	verdict := r.report.Verdict()
	if verdict == damage.Sound || verdict == damage.NoData && r.cfg.joins() {
		r.log.Info("the data are not damaged, so there is nothing to rebuild; remove " + damage.RebuildFlag + " from the command line")
		return nil
	}
	r.log.Warn("rebuilding this member from the others; remove "+damage.RebuildFlag+" from the command line", "damage", r.report.Where(), "means", r.report.Meaning())
	others, err := r.askOthers(ctx)
	if err != nil {
		return err
	}
	switch {
	case verdict == damage.StoreLost || verdict == damage.Differs:
		return r.getStore(ctx, others, verdict == damage.Differs)
	case r.cfg.joins():
		return r.becomeObserver(others.ClusterId)
	}
	return r.becomeAnother(ctx, others)
}

// askOthers gets the member list from any other member that answers.
func (r *rebuild) askOthers(ctx context.Context) (*coordpb.MembersResponse, error) {
	known, err := r.known()
	if err != nil {
		return nil, err
	}
	if len(known) == 0 {
		return nil, fmt.Errorf("%w: the store and --initial-cluster name no other member. %s", ErrNobody, r.report.Remedy())
	}
	own := r.report.Identity.Cluster
	answer, err := askMembers(ctx, r.tls, known, func(m *coordpb.MembersResponse) error {
		if own != 0 && m.GetClusterId() != own {
			return fmt.Errorf("coordd: the other member belongs to cluster %x, this log to cluster %x: check --initial-cluster", m.GetClusterId(), own)
		}
		return nil
	})
	if errors.Is(err, peer.ErrNoAnswer) {
		return nil, fmt.Errorf("%w: no answer from %s: %w. %s", ErrNobody, describe(known), err, otherwise)
	}
	return answer, err
}

// known returns the other members that the store and the flags name.
func (r *rebuild) known() ([]*coordpb.Member, error) {
	all, err := member.ParseInitialCluster(r.cfg.initialCluster(), r.cfg.InitialClusterToken)
	if err != nil {
		return nil, err
	}
	all = slices.DeleteFunc(all, func(m *coordpb.Member) bool { // the list may have this member's previous name
		return m.Name == r.cfg.Name || shareURL(m.PeerUrls, r.cfg.InitialAdvertisePeerURLs)
	})
	for _, url := range r.cfg.othersListed() {
		all = append(all, &coordpb.Member{Name: url, PeerUrls: []string{url}})
	}
	if r.report.Contents == nil {
		return all, nil
	}
	for _, m := range r.report.Contents.Members {
		if m.Id != r.report.Identity.Member && m.Name != r.cfg.Name && indexByURLs(all, m.PeerUrls) < 0 {
			all = append(all, m)
		}
	}
	return all, nil
}

// getStore installs the store of another member. The log continues after it with the entries that
// it has; if the store is ahead of the log, the log restarts at the store's index.
func (r *rebuild) getStore(ctx context.Context, others *coordpb.MembersResponse, differs bool) error {
	id := r.report.Identity
	if memberByID(others.Members, id.Member) == nil {
		return removedError(r.cfg, id.Member)
	}
	dir, err := snap.Open(r.fs, r.layout.Snap())
	if err != nil {
		return err
	}
	received, err := r.fetchStore(ctx, others.Members, dir)
	if err != nil {
		return err
	}
	if err := r.putAside(r.layout.Snap(), filepath.Base(r.layout.Store()), r.layout.Damaged(r.now)); err != nil {
		return err
	}
	if err := r.restartLog(received); err != nil {
		return err
	}
	if err := dir.Install(received); err != nil {
		return err
	}
	r.log.Info("installed the store of another member", "index", received.Index, "term", received.Term)
	if !differs {
		return nil
	}
	return r.layout.SaveRebuild(r.fs, &datadir.Rebuild{Lost: id.Member, Why: "an alarm CORRUPT stood"})
}

// fetchStore asks the other members in turn until one sends its store.
func (r *rebuild) fetchStore(ctx context.Context, members []*coordpb.Member, dir *snap.Dir) (snap.Position, error) {
	id := r.report.Identity
	self := peer.Self{ClusterID: id.Cluster, MemberID: id.Member, Logger: r.log, TLS: r.tls, StuckAfter: snapshotTimeout}
	var failed error
	for _, m := range members {
		if m.Id == id.Member {
			continue
		}
		p, err := peer.FetchStore(ctx, self, m, max(r.report.Begin.Index, 1), dir)
		switch {
		case err == nil:
			return p, nil
		case errors.Is(err, peer.ErrRemoved):
			return p, removedError(r.cfg, id.Member)
		case ctx.Err() != nil:
			return p, fmt.Errorf("coordd: the rebuild was interrupted; start it again: %w", ctx.Err())
		}
		r.log.Warn("cannot get the store of a member", "name", m.Name, "error", err)
		failed = errors.Join(failed, err)
	}
	return snap.Position{}, fmt.Errorf("%w: %w. %s", ErrNobody, failed, otherwise)
}

// restartLog makes the log begin after the store's last entry, unless the log contains that entry:
// entries after it may have been acknowledged. If the log has another term at that index, neither
// that entry nor any later one was committed. Raft treats a snapshot from the leader in the same
// way.
func (r *rebuild) restartLog(p snap.Position) error {
	log, recovered, err := wal.Defaults().Open(r.fs, r.layout.Log())
	if err != nil {
		return err
	}
	held := recovered.Snapshot.Term
	if at := int(p.Index - recovered.Snapshot.Index); at > len(recovered.Entries) {
		held = 0 // no entry has term 0
	} else if at > 0 {
		held = recovered.Entries[at-1].GetTerm()
	}
	if held != p.Term {
		err = log.SaveSnapshot(wal.Position(p))
	}
	return errors.Join(err, log.Close())
}

// becomeObserver gives up the data of a member whose cluster keeps its voters.
func (r *rebuild) becomeObserver(cluster uint64) error {
	if err := r.giveUp(&datadir.Rebuild{Lost: r.report.Identity.Member, Replaced: true, Why: r.report.Where()}); err != nil {
		return err
	}
	if err := r.layout.BecomeObserver(r.fs, cluster); err != nil {
		return err
	}
	return r.layout.EndRebuild(r.fs)
}

// becomeAnother lets the cluster replace this member with a new one at the same URLs, and creates
// the new member's data.
func (r *rebuild) becomeAnother(ctx context.Context, others *coordpb.MembersResponse) error {
	plan, lost, err := r.plan(others.Members)
	if err != nil || plan == nil {
		return err
	}
	if err := r.layout.SaveRebuild(r.fs, plan); err != nil {
		return err
	}
	replaced, err := r.replace(ctx, others, lost, plan.PeerURLs)
	if err != nil {
		return err
	}
	r.log.Info("replaced the lost member with this one", "lost", fmt.Sprintf("%x", lost), "new", fmt.Sprintf("%x", replaced.Id))
	if err := r.giveUp(plan); err != nil {
		return err
	}
	snaps, err := snap.Open(r.fs, r.layout.Snap())
	if err != nil {
		return err
	}
	cluster := &member.Cluster{ID: others.ClusterId, Self: replaced.Id, Members: replaced.Members}
	return (&storage{fs: r.fs, snaps: snaps}).createMember(r.layout, cluster, wal.Position{})
}

// giveUp moves the log and the store aside. After a crash, no start takes the rest for a member's data.
func (r *rebuild) giveUp(plan *datadir.Rebuild) error {
	plan.LogVoid = true
	if err := r.layout.SaveRebuild(r.fs, plan); err != nil {
		return err
	}
	if err := r.putAside(r.layout.Log(), "*.wal", r.layout.DamagedLog(r.now)); err != nil {
		return err
	}
	return r.putAside(r.layout.Snap(), "*", filepath.Join(r.layout.Damaged(r.now), "snap"))
}

// putAside moves files from one directory to another, durably.
func (r *rebuild) putAside(from, pattern, to string) error {
	names, err := r.fs.List(from)
	names = slices.DeleteFunc(names, func(name string) bool {
		matches, _ := filepath.Match(pattern, name)
		return !matches
	})
	if errors.Is(err, fs.ErrNotExist) || err == nil && len(names) == 0 {
		return nil
	}
	if err == nil {
		err = r.fs.MkdirAll(to)
	}
	for _, name := range names {
		if err == nil {
			err = r.fs.Rename(filepath.Join(from, name), filepath.Join(to, name))
		}
	}
	if err == nil {
		err = errors.Join(r.fs.SyncDir(to), r.fs.SyncDir(from))
	}
	if err != nil {
		return fmt.Errorf("coordd: move damaged data aside: %w", err)
	}
	r.log.Info("moved damaged data aside", "from", from, "files", names, "to", to)
	return nil
}

// plan returns the record of the rebuild and the member to replace: that of the log, else the one
// with the peer URLs or the name. So it also replaces a learner that an interrupted rebuild has
// added. It returns no plan for a member that has never run: that one joins like any new member.
func (r *rebuild) plan(members []*coordpb.Member) (plan *datadir.Rebuild, lost uint64, err error) {
	if plan = r.report.Rebuild; plan == nil || !plan.Replaced {
		plan = &datadir.Rebuild{Replaced: true, Why: r.report.Where()}
	}
	if len(plan.PeerURLs) == 0 {
		if plan.PeerURLs, err = member.Normalize(r.cfg.InitialAdvertisePeerURLs); err != nil {
			return nil, 0, fmt.Errorf("%w: --initial-advertise-peer-urls: %w", ErrConfig, err)
		}
	}
	own, first := r.report.Identity.Member, plan.Lost == 0
	at := indexByURLs(members, plan.PeerURLs)
	if at < 0 {
		at = slices.IndexFunc(members, func(m *coordpb.Member) bool { return m.Name == r.cfg.Name })
	}
	found := memberByID(members, own)
	switch {
	case found != nil:
	case first && own != 0:
		return nil, 0, removedError(r.cfg, own)
	case first && at < 0:
		return nil, 0, fmt.Errorf("coordd: the cluster has no member at %s or with the name %s; its members are %s: check --name and --initial-advertise-peer-urls, or add this member with 'member add'",
			strings.Join(plan.PeerURLs, ","), r.cfg.Name, describe(members))
	case first && len(members[at].ClientUrls) == 0:
		r.log.Info("this member has never run, so there is nothing to rebuild", "member", fmt.Sprintf("%x", members[at].Id))
		return nil, 0, nil
	case at < 0: // it is removed, and its successor is not added yet
		return plan, plan.Lost, nil
	default:
		found = members[at]
	}
	plan.Lost, plan.Voter, plan.PeerURLs = cmp.Or(own, plan.Lost, found.Id), plan.Voter || !found.IsLearner, found.PeerUrls
	return plan, found.Id, nil
}

const (
	// replaceTimeout limits how long Rebuild retries while the others refuse to replace this
	// member: they must first be connected to each other for five seconds.
	replaceTimeout = 15 * time.Second
	// replaceRetryInterval is the pause between those requests.
	replaceRetryInterval = time.Second
)

// replace asks the others to remove the lost member and to add a learner in its place.
func (r *rebuild) replace(ctx context.Context, others *coordpb.MembersResponse, lost uint64, urls []string) (answer *coordpb.MemberReplaceResponse, err error) {
	ctx, cancel := context.WithTimeout(ctx, replaceTimeout)
	defer cancel()
	asked := slices.DeleteFunc(slices.Clone(others.Members), func(m *coordpb.Member) bool {
		return m.Id == lost || slices.Equal(m.PeerUrls, urls)
	})
	request := &coordpb.MemberReplaceRequest{ClusterId: others.ClusterId, Id: lost, PeerUrls: urls}
	var said string
	if repeat(ctx, replaceRetryInterval, func() bool {
		answer, err = peer.Replace(ctx, r.tls, asked, request)
		if !errors.Is(err, peer.ErrNotNow) && !errors.Is(err, peer.ErrNoAnswer) {
			return true
		}
		if said == "" || ctx.Err() == nil && err.Error() != said {
			said = err.Error()
			r.log.Warn("the other members cannot replace this member yet", "error", err)
		}
		return false
	}) {
		return answer, err
	}
	return nil, fmt.Errorf("coordd: cannot replace member %x: the other members must be connected and have a quorum without it: %s. This data directory is unchanged. %s", lost, said, otherwise)
}

// memberByID returns nil, whose fields are empty, if there is no such member.
func memberByID(members []*coordpb.Member, id uint64) *coordpb.Member {
	for _, m := range members {
		if m.Id == id {
			return m
		}
	}
	return nil
}

// completeRetryInterval is the pause between attempts to complete a rebuild: a lagging learner must
// catch up first.
const completeRetryInterval = 200 * time.Millisecond

// errStillDiffers reports that the store received from another member still differs from the
// leader's.
var errStillDiffers = errors.New("coordd: the store still differs from the leader's; the alarm CORRUPT remains")

// completeRebuild completes what Rebuild could not do while the member was stopped: it promotes the
// new member to a voter and clears the old member's CORRUPT alarm.
func (s *Server) completeRebuild() {
	under, err := s.cfg.layout().Rebuild()
	if err != nil {
		s.log.Error("cannot read whether a rebuild is unfinished", "error", err)
		return
	}
	if under == nil {
		if s.damaged(s.storage.memberID) {
			s.log.Warn("the alarm CORRUPT is raised for this member: its store differs from the others', and it serves no clients. Add " + damage.RebuildFlag + " to its flags for one start")
		}
		return
	}
	select {
	case <-s.ready:
	case <-s.ctx.Done():
		return
	}
	said := ""
	repeat(s.ctx, completeRetryInterval, func() bool {
		err := s.complete(s.ctx, under)
		if err != nil && !errors.Is(err, errStillDiffers) {
			if err.Error() != said {
				said = err.Error()
				s.log.Info("the rebuild is not complete yet", "error", err)
			}
			return false
		}
		if err = errors.Join(err, s.cfg.layout().EndRebuild(s.storage.fs)); err != nil {
			s.log.Error("cannot complete the rebuild", "error", err)
		} else {
			s.log.Info("completed the rebuild", "member", fmt.Sprintf("%x", s.storage.memberID))
		}
		return true
	})
}

// complete returns nil when nothing is left to do.
func (s *Server) complete(ctx context.Context, under *datadir.Rebuild) error {
	status := s.node.Status()
	if under.Replaced && under.Lost == s.storage.memberID {
		return nil // its data turned out to be sound, so it was not replaced
	}
	if under.Replaced && under.Voter && status.Learner {
		if status.Leader == 0 {
			return errors.New("coordd: no leader is known")
		}
		promote := &coordpb.MemberPromoteRequest{Id: s.storage.memberID}
		if _, err := s.transport.Member(status.Leader).MemberPromote(ctx, promote); err != nil {
			return err
		}
	}
	if !s.damaged(under.Lost) {
		return nil
	}
	if !under.Replaced {
		if err := s.compareWithLeader(ctx, status.Leader); err != nil {
			return err
		}
	}
	_, err := s.node.Propose(ctx, &pb.AlarmRequest{Action: pb.AlarmRequest_DEACTIVATE, Alarm: pb.AlarmType_CORRUPT, MemberID: under.Lost})
	return err
}

// compareWithLeader returns errStillDiffers if the leader has another history than this member.
func (s *Server) compareWithLeader(ctx context.Context, leader uint64) error {
	if err := s.node.ReadIndex(ctx); err != nil {
		return err
	}
	revision := s.storage.store.Revision()
	own, err := s.hashKV(ctx, revision)
	if err != nil {
		return err
	}
	theirs, err := s.hashOf(ctx, leader, revision)
	switch {
	case err != nil:
		return err
	case own.CompactRevision != theirs.CompactRevision:
		return errors.New("coordd: a compaction is running")
	case own.Hash != theirs.Hash:
		return errStillDiffers
	}
	return nil
}
