package replica

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/coordd/coordd/coordd/internal/api/rpc"
	"github.com/coordd/coordd/coordd/internal/cluster/raftnode"
	"github.com/coordd/coordd/coordd/internal/storage"
	"github.com/coordd/coordd/coordd/internal/transport/peer"
	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/proto/coordpb"
	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/recipes/retry"
)

func (r *Replica) newSource() *peer.Source {
	timeout := 2 * r.ElectionTimeout
	if r.Joins() { // its clients should not wait longer than those of a member
		timeout = r.ElectionTimeout
	}
	return peer.NewSource(peer.SourceConfig{
		Self: r.self, URLs: r.sourceURLs, Others: r.presence.KnownURLs, LeaderTimeout: timeout, Observers: r.describe,
		CheckReceived: r.CheckReceived,
	})
}

// sourceURLs returns the sources of --observe. With --join, it prefers the connected members: listed machines may be lost.
func (r *Replica) sourceURLs() (urls []string) {
	for _, m := range r.Store.Members() {
		if r.Joins() && !r.Transport.ActiveSince(m.GetId()).IsZero() {
			urls = append(urls, m.GetPeerUrls()...)
		}
	}
	if len(urls) == 0 {
		return r.Observe
	}
	return urls
}

// describe tells the source about this observer and those that it feeds.
func (r *Replica) describe(source string) []*coordv1.Observer {
	return append([]*coordv1.Observer{{
		Id: r.MemberID, Name: r.Name, ClientUrls: r.ClientURLs, Source: source, AppliedIndex: r.Node.Status().Applied,
		MayVote: r.mayVote(), PeerUrls: r.PeerURLs, Zone: r.Zone, Format: kvcore.Format, Secret: r.Secret(), Version: r.Version,
		QuotaBytes: r.Quota.AsMember(), Disk: r.disk.State(), ActiveFormat: r.Store.ActiveFormat(), Revision: r.Store.Revision(),
		KnowsMirroredLocks: true, KnowsMirroredElections: true, MarksUndo: true,
	}}, r.Observers.List()...)
}

// observe follows the sources until Stop.
func (r *Replica) observe(ctx context.Context) {
	err := r.source.Run(ctx, r.Node)
	if err == nil {
		return
	}
	err = errors.Join(err, r.DropCopy())
	if r.Joins() {
		r.Logger.Warn("this observer's copy differs from the cluster; getting a new one", "error", err)
		r.Fail(fmt.Errorf("%w: this observer needs a new copy", storage.ErrRestart))
		return
	}
	r.Fail(fmt.Errorf("coordd: this observer's copy differs from the cluster, for example after a restore: restart the observer to get a new copy: %w", err))
}

// awaitCopy closes ready when the observer has a current copy.
func (r *Replica) awaitCopy(ctx context.Context) {
	if retry.Until(ctx, retryInterval, func() bool { return r.Node.ReadIndex(ctx) == nil }) {
		r.awaitFormed(ctx)
		close(r.ready)
	}
}

// MemberSnapshot gets the store of the first member that has written the entry atLeast to its disk.
func (r *Replica) MemberSnapshot(ctx context.Context, atLeast uint64) (file rpc.SnapshotFile, err error) {
	ctx, cancel := context.WithTimeout(ctx, r.Raft.RequestTimeout)
	defer cancel()
	var reasons []string
	if !retry.Until(ctx, raftnode.FlushInterval/5, func() bool {
		reasons = nil
		for _, m := range r.Store.Members() {
			transfer, end := context.WithCancel(r.ctx)
			first, data, err := peer.RequestSnapshot(transfer, r.Transport.Member(m.Id), &coordpb.StoreRequest{AtLeast: atLeast})
			if err == nil {
				file = rpc.SnapshotFile{Index: first.GetIndex(), Bytes: first.GetTotal(), WriteTo: data.WriteTo, Close: end}
				return true
			}
			end()
			reasons = append(reasons, m.Name+": "+status.Convert(err).Message())
		}
		return false
	}) {
		text := "coordd: no member sends a snapshot to this observer: " + strings.Join(reasons, "; ")
		return file, status.Error(codes.Unavailable, text)
	}
	return file, nil
}
