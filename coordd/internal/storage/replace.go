package storage

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/coordd/coordd/coordd/internal/cluster/member"
	"github.com/coordd/coordd/coordd/internal/storage/datadir"
	"github.com/coordd/coordd/coordd/internal/storage/wal"
	"github.com/coordd/coordd/coordd/internal/transport/peer"
	"github.com/coordd/coordd/proto/coordpb"
	"github.com/coordd/coordd/recipes/retry"
)

// A member without a sound log must not vote again. Its machine returns under a new ID.

// rejoin gives up the data of a member whose cluster keeps its voters.
func (r *rebuild) rejoin(cluster uint64) error {
	if err := r.giveUp(&datadir.Rebuild{Lost: r.MemberID, Replaced: true, Why: r.report.Where()}); err != nil {
		return err
	}
	if err := r.Dir.BecomeObserver(r.FS, datadir.Observer{Cluster: cluster, Last: r.MemberID}); err != nil {
		return err
	}
	return r.Dir.EndRebuild(r.FS)
}

// becomeAnother lets the cluster replace this member with a new one at the same URLs, and creates
// the new member's data.
func (r *rebuild) becomeAnother(ctx context.Context, others *coordpb.MembersResponse) error {
	plan, lost, err := r.plan(others.Members)
	if err != nil || plan == nil {
		return err
	}
	if err := r.Dir.SaveRebuild(r.FS, plan); err != nil {
		return err
	}
	replaced, err := r.replace(ctx, others, lost, plan.PeerURLs)
	if err != nil {
		return err
	}
	r.Logger.Info("replaced the lost member with this one", "lost", fmt.Sprintf("%x", lost), "new", fmt.Sprintf("%x", replaced.Id))
	if err := r.giveUp(plan); err != nil {
		return err
	}
	return r.createMember(&member.Cluster{ID: others.ClusterId, Self: replaced.Id, Members: replaced.Members}, wal.Position{})
}

// giveUp moves the log and the store aside. After a crash, no start takes the rest for a member's data.
func (r *rebuild) giveUp(plan *datadir.Rebuild) error {
	plan.LogVoid = true
	if err := r.Dir.SaveRebuild(r.FS, plan); err != nil {
		return err
	}
	if err := r.quarantine(r.Dir.Log(), "*.wal", r.Dir.DamagedLog(r.now)); err != nil {
		return err
	}
	return r.quarantine(r.Dir.Snap(), "*", filepath.Join(r.Dir.Damaged(r.now), "snap"))
}

// plan returns the record of the rebuild and the member to replace: that of the log, else the one
// with the peer URLs or the name. So it also replaces a learner that an interrupted rebuild has
// added. It returns no plan for a member that has never run: that one joins like any new member.
func (r *rebuild) plan(members []*coordpb.Member) (plan *datadir.Rebuild, lost uint64, err error) {
	if plan = r.report.Rebuild; plan == nil || !plan.Replaced {
		plan = &datadir.Rebuild{Replaced: true, Why: r.report.Where()}
	}
	if len(plan.PeerURLs) == 0 {
		if plan.PeerURLs, err = member.Normalize(r.PeerURLs); err != nil {
			return nil, 0, fmt.Errorf("%w: --initial-advertise-peer-urls: %w", ErrConfig, err)
		}
	}
	localID, first := r.MemberID, plan.Lost == 0
	at := member.IndexByURLs(members, plan.PeerURLs)
	if at < 0 {
		at = slices.IndexFunc(members, func(m *coordpb.Member) bool { return m.Name == r.Name })
	}
	found := member.ByID(members, localID)
	switch {
	case found != nil:
	case first && localID != 0:
		return nil, 0, r.RemovedError(localID)
	case first && at < 0:
		return nil, 0, fmt.Errorf("coordd: the cluster has no member at %s or with the name %s; its members are %s: check --name and --initial-advertise-peer-urls, or add this member with 'member add'",
			strings.Join(plan.PeerURLs, ","), r.Name, member.Describe(members))
	case first && len(members[at].ClientUrls) == 0:
		r.Logger.Info("this member has never run, so there is nothing to rebuild", "member", fmt.Sprintf("%x", members[at].Id))
		return nil, 0, nil
	case at < 0: // it is removed, and its successor is not added yet
		return plan, plan.Lost, nil
	default:
		found = members[at]
	}
	plan.Lost, plan.Voter, plan.PeerURLs = cmp.Or(localID, plan.Lost, found.Id), plan.Voter || !found.IsLearner, found.PeerUrls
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
	if retry.Until(ctx, replaceRetryInterval, func() bool {
		answer, err = peer.Replace(ctx, r.TLS, asked, request)
		if !errors.Is(err, peer.ErrNotNow) && !errors.Is(err, peer.ErrNoAnswer) {
			return true
		}
		if said == "" || ctx.Err() == nil && err.Error() != said {
			said = err.Error()
			r.Logger.Warn("the other members cannot replace this member yet", "error", err)
		}
		return false
	}) {
		return answer, err
	}
	return nil, fmt.Errorf("coordd: cannot replace member %x: the other members must be connected and have a quorum without it: %s. This data directory is unchanged. %s", lost, said, otherwise)
}
