package storage

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"github.com/coordd/coordd/coordd/internal/cluster/member"
	"github.com/coordd/coordd/coordd/internal/storage/damage"
	"github.com/coordd/coordd/coordd/internal/storage/datadir"
	"github.com/coordd/coordd/coordd/internal/storage/disk"
	"github.com/coordd/coordd/coordd/internal/storage/snap"
	"github.com/coordd/coordd/coordd/internal/storage/wal"
	"github.com/coordd/coordd/coordd/internal/transport/peer"
	"github.com/coordd/coordd/proto/coordpb"
)

// ErrNoHealthyPeer reports that no other member can provide the data that a damaged member lacks.
var ErrNoHealthyPeer = errors.New("coordd: no other member is available for the rebuild")

// otherwise tells the user what to do when no other member helps.
const otherwise = "Start them; if they are permanently lost, compare the revision of a member that is whole ('coordctl check data') " +
	"with that of the backup ('coordctl backup list' or 'coordctl snapshot status'). " +
	"If the backup is newer, restore it with 'coordctl snapshot restore'; otherwise let that member continue alone with --force-new-cluster"

// rebuild rebuilds one member from the others. Each step is durable before the next one starts, so
// the rebuild can be restarted after any step.
type rebuild struct {
	*Storage           // locked, but not open
	now      time.Time // start of the rebuild; names the directory for damaged data
	report   *damage.Report
}

// Rebuild repairs the data of a stopped member from the other members: see coordd.Rebuild.
func Rebuild(ctx context.Context, cfg Config) error {
	r := &rebuild{Storage: newStorage(cfg), now: time.Now()}
	if err := r.enter(); err != nil {
		return err
	}
	return errors.Join(r.run(ctx), r.Close())
}

func (r *rebuild) run(ctx context.Context) (err error) {
	if o, err := r.Dir.Observer(r.FS); err != nil || o.Cluster != 0 {
		return err // an observer replaces a damaged copy by itself
	}
	if r.report, err = damage.Examine(r.Dir); err != nil {
		return fmt.Errorf("coordd: %w", err)
	}
	r.ClusterID, r.MemberID = r.report.Identity.Cluster, r.report.Identity.Member
	diagnosis := r.report.Diagnosis()
	if diagnosis == damage.Sound || diagnosis == damage.NoData && r.Joins() {
		r.Logger.Info("the data is not damaged, so there is nothing to rebuild; remove " + damage.RebuildFlag + " from the command line")
		return nil
	}
	r.Logger.Warn("rebuilding this member from the others; remove "+damage.RebuildFlag+" from the command line", "damage", r.report.Where(), "means", r.report.Meaning())
	others, err := r.askOthers(ctx)
	if err != nil {
		return err
	}
	if r.Snaps, err = snap.Open(r.FS, r.Dir.Snap()); err != nil {
		return err
	}
	switch {
	case diagnosis == damage.StoreLost || diagnosis == damage.Differs:
		return r.getStore(ctx, others)
	case r.Joins():
		return r.rejoin(others.ClusterId)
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
		return nil, r.noOthersError()
	}
	answer, err := r.askMembers(ctx, known, func(m *coordpb.MembersResponse) error {
		if r.ClusterID != 0 && m.GetClusterId() != r.ClusterID {
			return fmt.Errorf("coordd: the other member belongs to cluster %x, this log to cluster %x: check --initial-cluster", m.GetClusterId(), r.ClusterID)
		}
		return nil
	})
	if errors.Is(err, peer.ErrNoAnswer) {
		return nil, fmt.Errorf("%w: no answer from %s: %w. %s", ErrNoHealthyPeer, member.Describe(known), err, otherwise)
	}
	return answer, err
}

// noOthersError is for a member that knows no other one. The flags of the member from which a cluster has grown name only itself.
func (r *rebuild) noOthersError() error {
	if r.report.Contents != nil && len(r.report.Contents.Members) == 1 {
		return fmt.Errorf("%w: the store and --initial-cluster name no other member. %s", ErrNoHealthyPeer, r.report.Remedy())
	}
	list := "--initial-cluster, as NAME=PEER-URL"
	if r.Joins() {
		list = "--join"
	}
	return fmt.Errorf("%w: the settings name no other member. Add the others to %s, and start again; 'coordctl member list' on one of them "+
		"shows them. If this was the only member, restore a backup with 'coordctl snapshot restore'", ErrNoHealthyPeer, list)
}

// known returns the other members that the store and the flags name.
func (r *rebuild) known() ([]*coordpb.Member, error) {
	all, err := member.ParseInitialCluster(r.InitialCluster, r.InitialClusterToken)
	if err != nil {
		return nil, err
	}
	all = slices.DeleteFunc(all, func(m *coordpb.Member) bool { // the list may have this member's previous name
		return m.Name == r.Name || member.ShareAddress(m.PeerUrls, r.PeerURLs)
	})
	all = append(all, member.At(r.OthersListed())...)
	if r.report.Contents == nil {
		return all, nil
	}
	for _, m := range r.report.Contents.Members {
		if m.Id != r.MemberID && m.Name != r.Name && member.IndexByURLs(all, m.PeerUrls) < 0 {
			all = append(all, m)
		}
	}
	return all, nil
}

// getStore installs the store of another member. The log continues after it with the entries that
// it has; if the store is ahead of the log, the log restarts at the store's index.
func (r *rebuild) getStore(ctx context.Context, others *coordpb.MembersResponse) error {
	if member.ByID(others.Members, r.MemberID) == nil {
		return r.RemovedError(r.MemberID)
	}
	received, err := r.fetchStore(ctx, others.Members)
	if err != nil {
		return err
	}
	if err := r.quarantine(r.Dir.Snap(), filepath.Base(r.Dir.Store()), r.Dir.Damaged(r.now)); err != nil {
		return err
	}
	if err := r.restartLog(received); err != nil {
		return err
	}
	if err := r.Snaps.Install(received); err != nil {
		return err
	}
	r.Logger.Info("installed a snapshot of another member", "index", received.Index, "term", received.Term)
	return r.noteAlarm()
}

// noteAlarm makes the next start end this member's alarm CORRUPT. If the old store was unreadable, only the new one shows the alarm.
func (r *rebuild) noteAlarm() error {
	if r.report.Diagnosis() != damage.Differs {
		installed, err := damage.Examine(r.Dir)
		if err != nil {
			return fmt.Errorf("coordd: %w", err)
		}
		if installed.Diagnosis() != damage.Differs {
			return nil
		}
	}
	return r.Dir.SaveRebuild(r.FS, &datadir.Rebuild{Lost: r.MemberID, Why: "an alarm CORRUPT stood"})
}

// fetchStore asks the other members in turn until one sends a snapshot.
func (r *rebuild) fetchStore(ctx context.Context, members []*coordpb.Member) (wal.Position, error) {
	var failed error
	for _, m := range members {
		if m.Id == r.MemberID {
			continue
		}
		p, err := r.Self().FetchSnapshot(ctx, m, max(r.report.Begin.Index, 1))
		switch {
		case err == nil:
			return p, nil
		case errors.Is(err, peer.ErrRemoved):
			return p, r.RemovedError(r.MemberID)
		case ctx.Err() != nil:
			return p, fmt.Errorf("coordd: the rebuild was interrupted; start it again: %w", ctx.Err())
		}
		r.Logger.Warn("cannot get the store of a member", "name", m.Name, "error", err)
		failed = errors.Join(failed, err)
	}
	if err := r.Snaps.Shortage(0); err != nil { // the others are not at fault
		return wal.Position{}, fmt.Errorf("coordd: %w", err)
	}
	return wal.Position{}, fmt.Errorf("%w: %w. %s", ErrNoHealthyPeer, failed, otherwise)
}

// restartLog makes the log begin after the store's last entry, unless the log contains that entry:
// entries after it may have been acknowledged. If the log has another term at that index, neither
// that entry nor any later one was committed. Raft treats a snapshot from the leader in the same
// way.
func (r *rebuild) restartLog(p wal.Position) error {
	log, recovered, err := wal.Defaults().Open(r.FS, r.Dir.Log())
	if err != nil {
		return err
	}
	held := recovered.Snapshot.Term
	if p.Index > recovered.Snapshot.Index {
		held, _, _ = log.Stat(p.Index) // 0 if the log lacks the entry: no entry has that term
	}
	if held != p.Term {
		err = log.SaveSnapshot(p)
	}
	return errors.Join(err, log.Close())
}

// quarantine moves files from one directory to another, durably.
func (r *rebuild) quarantine(from, pattern, to string) error {
	names, err := disk.MoveIf(r.FS, from, to, func(name string) bool {
		matches, _ := filepath.Match(pattern, name)
		return matches
	})
	if err != nil {
		return fmt.Errorf("coordd: move damaged data aside: %w", err)
	}
	if len(names) > 0 {
		r.Logger.Info("moved damaged data aside", "from", from, "files", names, "to", to)
	}
	return nil
}
