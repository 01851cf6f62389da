package sim

import (
	"bytes"
	"errors"
	"io"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/coordd/coordd/coordd/internal/storage"
	"github.com/coordd/coordd/coordd/internal/storage/snap"
	"github.com/coordd/coordd/coordd/internal/transport/peer"
	"github.com/coordd/coordd/e2e/must"
)

// follow updates the copy of an observer once. It takes deltas, and no entries: Run tests those.
func (d *daemon) follow() {
	if !d.HasLeader() {
		d.source = d.findSource()
	}
	if d.source == nil {
		return
	}
	err := d.update()
	switch {
	case errors.Is(err, peer.ErrOtherHistory):
		d.fail(errors.Join(storage.ErrRestart, d.data.DropCopy()))
	case errors.Is(err, errNoAnswer):
		d.source = nil
	case err != nil:
		d.fail(err)
	case d.data.Admitted() != 0:
		d.fail(storage.ErrNewRole)
	case d.data.Store.Removed(d.data.MemberID):
		d.refused(peer.ErrRemoved)
	}
}

// findSource returns a member with a leader, or nil. An observer that answers stands for its own source.
func (d *daemon) findSource() *daemon {
	for _, url := range shuffled(d.world, d.presence.KnownURLs()) {
		other := d.dial(url)
		if other == nil || other.server == nil || other == d {
			continue
		}
		if err := other.check(d, 0); err != nil || !other.HasLeader() {
			d.refused(err)
			continue
		}
		if other.node == nil {
			return other.source
		}
		return other
	}
	return nil
}

func (d *daemon) update() error {
	at, remote := d.data.Store.LastLink(), d.source.data.Store
	if _, err := remote.Flush(); err != nil {
		return errNoAnswer
	}
	if applied, _ := remote.Applied(); applied < at.Index && d.source.lineage() == d.lineage() { // the source lags
		return nil
	}
	if _, err := peer.FeedAfter(remote, at); err != nil {
		return err
	}
	if applied, _ := remote.Applied(); applied == at.Index {
		return nil
	}
	meta, err := d.fetchStore(d.source)
	if err != nil {
		return err
	}
	return d.data.Install(meta)
}

// fetchStore receives the store of another process, or what this one lacks of it.
func (d *daemon) fetchStore(from *daemon) (*raftpb.SnapshotMetadata, error) {
	own, err := d.data.Store.Snapshot()
	if err != nil {
		return nil, err
	}
	defer own.Close()
	remote, err := from.data.Store.Snapshot()
	if err != nil {
		return nil, errNoAnswer
	}
	defer remote.Close()
	kind, content := snap.Whole, io.WriterTo(remote)
	if delta, ok := remote.Delta(own.Held()); ok {
		kind, content = snap.Delta, delta
	} else if d.data.Observes() {
		content = remote.All()
	}
	var data bytes.Buffer
	must.Get(content.WriteTo(&data))

	receiver, err := d.data.Snaps.Receive()
	if err != nil {
		return nil, err
	}
	defer receiver.Abort()
	if _, err := receiver.Write(data.Bytes()); err != nil {
		return nil, err
	}
	meta := &raftpb.SnapshotMetadata{Index: &remote.Index, Term: &remote.Term, ConfState: remote.ConfState}
	return meta, receiver.Commit(snap.PositionOf(meta), kind)
}
