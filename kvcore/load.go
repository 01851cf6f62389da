package kvcore

import (
	"encoding/binary"
	"encoding/json"
	"fmt"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/kvcore/auth"
	"github.com/coordd/coordd/kvcore/backend"
	"github.com/coordd/coordd/kvcore/internal/index"
	"github.com/coordd/coordd/kvcore/lease"
	"github.com/coordd/coordd/proto/coordpb"
)

// Keys of bucket meta, as in etcd.
var (
	confStateKey        = []byte("confState")
	scheduledCompactKey = []byte("scheduledCompactRev")
	finishedCompactKey  = []byte("finishedCompactRev")
)

// loaded is the state read from a backend.
type loaded struct {
	view      // without index, tail and backend
	tree      *index.Tree
	journal   block
	ages      ages
	journaled int64            // the journal is complete up to this revision
	format    byte             // see Format
	outdated  []backend.Change // versions that Open writes
	leases    []lease.Lease
	attached  map[string]lease.ID
}

// load reads the whole state.
func load(b backend.Backend) (*loaded, error) {
	r := b.Reader()
	if r == nil {
		return nil, fmt.Errorf("kvcore: load: %w", backend.ErrClosed)
	}
	defer r.Release()
	return loadSome(r, loadFormat, loadLimits, loadLoans, loadCompaction, loadKeys, loadSkips, loadLeases, loadMembers, loadPolicy, loadMarks,
		loadConfState, loadChain, loadAuth, loadAlarms, loadTimeline, loadJournal, loadRetention, loadLastUndo, loadVersions)
}

// loadSome reads the applied position, and then some parts of the state, in order.
func loadSome(r *backend.Reader, parts ...func(*loaded, *backend.Reader) error) (*loaded, error) {
	st := &loaded{view: view{cluster: &cluster{}}}
	st.applied.index, st.applied.term = r.Applied()
	for _, part := range parts {
		if err := part(st, r); err != nil {
			return st, fmt.Errorf("kvcore: load: %w", err)
		}
	}
	return st, nil
}

func loadCompaction(st *loaded, r *backend.Reader) error {
	for _, m := range []struct {
		key []byte
		rev *int64
	}{{scheduledCompactKey, &st.compact}, {finishedCompactKey, &st.finished}} {
		*m.rev = -1
		if v := r.Get(backend.Meta, m.key); v != nil {
			rev, _, err := ParseRevision(v)
			if err != nil {
				return fmt.Errorf("%s: %w", m.key, err)
			}
			*m.rev = rev.Main
		}
	}
	st.compact = max(st.compact, st.finished)
	return nil
}

func loadAuth(st *loaded, r *backend.Reader) (err error) {
	st.auth, err = auth.Load(r)
	return err
}

// loadMarks loads the marks of Force.
func loadMarks(st *loaded, r *backend.Reader) error {
	for _, m := range []struct {
		key  []byte
		mark *uint64
	}{{forcedKey, &st.cluster.forced}, {epochDueKey, &st.cluster.epochDue}} {
		if v := r.Get(backend.Meta, m.key); len(v) == 8 {
			*m.mark = binary.BigEndian.Uint64(v)
		} else if v != nil {
			return fmt.Errorf("%s: %d bytes, not 8", m.key, len(v))
		}
	}
	return nil
}

// encodeConfState encodes a Raft configuration as etcd does: auto_leave is always present.
func encodeConfState(cs *raftpb.ConfState) []byte {
	cs = proto.CloneOf(cs)
	cs.AutoLeave = new(cs.GetAutoLeave())
	return encodeJSON(cs)
}

// loadConfState loads the Raft configuration, if there is one yet.
func loadConfState(st *loaded, r *backend.Reader) error {
	if v := r.Get(backend.Meta, confStateKey); v != nil {
		st.cluster.confState = &raftpb.ConfState{AutoLeave: new(false)}
		if err := json.Unmarshal(v, st.cluster.confState); err != nil {
			return fmt.Errorf("confState: %w", err)
		}
	}
	return nil
}

// Contents is what Inspect finds in a backend.
type Contents struct {
	Index    uint64 // of the last applied entry
	Revision int64
	Members  []*coordpb.Member // sorted by ID
	*cluster                   // with its methods Removed and HasAlarm
}

// Inspect reads a whole backend as Open does, and fails as Open does, but changes nothing.
func Inspect(b backend.Backend) (*Contents, error) {
	st, err := load(b)
	if err != nil {
		return nil, err
	}
	return &Contents{st.applied.index, st.revision, st.cluster.members, st.cluster}, nil
}
