package kvcore

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/cespare/xxhash/v2"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/kvcore/auth"
	"github.com/coordd/coordd/kvcore/backend"
)

// ErrNoLink means that the store does not know the chain at an entry: the entry is not
// applied yet, the entry is too old, or the store has no chain.
var ErrNoLink = errors.New("kvcore: the chain at this entry is not known")

// chain is a running hash of all effects of the log. Each entry adds its position, the
// records and changes that it wrote, and the results of its requests. Members that have
// applied the same entries have the same chain, whether from the log or from a snapshot.
// After an entry had different effects on two members, their chains differ, except with
// probability 2^-64.
//
// So the chain must exclude everything that may differ between healthy members: time,
// physical compaction and error texts. Its input is a format that all members of a
// cluster must share.
//
// The chain omits the requests: Raft guarantees that they are the same at the same index
// and term. It takes the effects from the tail and the backend queue, which all commands
// use, so a new command needs no code here. The chain costs about 70 ns per put.
//
// 0 means no chain: the store was written by a program that kept none.
type chain uint64

// chainBegin is the chain of an empty store, and of the first state of a cluster,
// bootstrapped or restored. Its value identifies the format of the chain.
const chainBegin chain = 0x636f6f7264640001

// chainKey, in bucket meta, holds the index of an entry and the chain at that entry, 8
// bytes big-endian each. A program that does not know this key leaves an outdated value.
//
// If the store needs a later format than 1, one more byte has that. The releases that know only
// format 1 refuse a store with such a byte. They would ignore what they do not know, and then
// decide otherwise than the other members.
var chainKey = []byte("coorddChain")

// inputKind is the kind of one input to the chain.
type inputKind uint64

const (
	inputEntry inputKind = iota + 1
	inputRecord
	inputChange
	inputRefusal
	inputTxn
	inputRange
	inputKey
	inputValue
	inputLoans
)

// and returns the chain after hashing three more words.
func (c chain) and(kind inputKind, x, y, z uint64) chain {
	var words [40]byte
	binary.LittleEndian.PutUint64(words[0:], uint64(c))
	binary.LittleEndian.PutUint64(words[8:], uint64(kind))
	binary.LittleEndian.PutUint64(words[16:], x)
	binary.LittleEndian.PutUint64(words[24:], y)
	binary.LittleEndian.PutUint64(words[32:], z)
	return chain(xxhash.Sum64(words[:]))
}

// effects is where the effects of an entry begin.
type effects struct {
	record uint64 // sequence number in the tail
	change int    // within pending
	loans  loans  // before the entry
}

// isUnchained reports whether a key of bucket meta may differ between healthy members. Each has its own ages, and those of
// earlier releases do not note an undo.
func isUnchained(key []byte) bool { return bytes.Equal(key, agesKey) || bytes.Equal(key, lastUndoKey) }

// extendChain adds an applied entry to the chain: its effects, and the results.
func (s *Store) extendChain(first effects, results []Result) {
	p := &s.current.applied
	if p.chain == 0 {
		return
	}
	c := p.chain.and(inputEntry, p.index, p.term, uint64(len(results)))
	for i := first.record; i < s.current.tail.next; i++ {
		e := s.current.tail.at(i)
		c = c.and(inputRecord, uint64(e.rev.Main), uint64(e.rev.Sub)<<1|bit(e.tombstone), xxhash.Sum64(e.data))
	}
	for _, changed := range s.pending[first.change:] {
		if changed.Bucket == backend.Meta && isUnchained(changed.Key) {
			continue
		}
		c = c.and(inputChange, uint64(changed.Bucket)<<1|bit(changed.Value == nil), xxhash.Sum64(changed.Key), xxhash.Sum64(chainedValue(changed)))
	}
	if !slices.Equal(first.loans, s.current.loans) {
		all := s.current.loans.total()
		c = c.and(inputLoans, uint64(all.Keys), uint64(all.Bytes), uint64(all.History))
	}
	for i, r := range results {
		if r.Err != nil {
			c = c.and(inputRefusal, uint64(i), refusal(r.Err), 0)
			continue
		}
		if pending, ok := r.Response.(*Pending); ok {
			pending.inspect(func(response proto.Message) { c = c.andResponse(response) })
		} else {
			c = c.andResponse(r.Response)
		}
	}
	p.chain = c
	s.recentChain.add(p.index, c)
}

// chainedValue returns the part of the value that the chain includes. It omits what not all releases write: the life
// (the grant index) of a lease, and the log ID of a member.
func chainedValue(c backend.Change) []byte {
	switch {
	case c.Value == nil:
		return nil
	case c.Bucket == backend.Lease:
		return c.Value[:len(c.Value)-lifeBytes]
	case c.Bucket == backend.Members:
		return withoutLogID(c.Value)
	}
	return c.Value
}

func bit(b bool) uint64 {
	if b {
		return 1
	}
	return 0
}

// andResponse adds what a request has read.
func (c chain) andResponse(response proto.Message) chain {
	switch r := response.(type) {
	case *pb.PutResponse:
		return c.andRead(r.PrevKv)
	case *pb.DeleteRangeResponse:
		return c.andRead(r.PrevKvs...)
	case *pb.TxnResponse:
		return c.andTxn(r)
	}
	return c
}

// andTxn adds which branch a transaction took, and what it read.
func (c chain) andTxn(t *pb.TxnResponse) chain {
	c = c.and(inputTxn, bit(t.Succeeded), uint64(len(t.Responses)), 0)
	for _, op := range t.Responses {
		switch r := op.Response.(type) {
		case *pb.ResponseOp_ResponseRange:
			found := r.ResponseRange
			c = c.and(inputRange, uint64(found.Count), bit(found.More), uint64(len(found.Kvs))).andRead(found.Kvs...)
		case *pb.ResponseOp_ResponsePut:
			c = c.andRead(r.ResponsePut.PrevKv)
		case *pb.ResponseOp_ResponseDeleteRange:
			c = c.andRead(r.ResponseDeleteRange.PrevKvs...)
		case *pb.ResponseOp_ResponseTxn:
			c = c.andTxn(r.ResponseTxn)
		}
	}
	return c
}

// andRead adds the records that were read, except those that are nil.
func (c chain) andRead(kvs ...*mvccpb.KeyValue) chain {
	for _, kv := range kvs {
		if kv != nil {
			c = c.and(inputKey, xxhash.Sum64(kv.Key), uint64(kv.CreateRevision), uint64(kv.ModRevision))
			c = c.and(inputValue, xxhash.Sum64(kv.Value), uint64(kv.Version), uint64(kv.Lease))
		}
	}
	return c
}

// refusals numbers the errors of requests. Only append to it: the chain has these numbers.
var refusals = []error{
	ErrCompacted, ErrCorrupt, ErrDuplicateKey, ErrEmptyKey, ErrFutureRevision, ErrInvalidSort, ErrKeyNotFound,
	ErrLeaseExists, ErrLeaseNotFound, ErrLeaseProvided, ErrLeaseTTLTooLarge, ErrMalformed, ErrForcedAway, ErrLastVoter,
	ErrMemberExists, ErrMemberNotFound, ErrMemberRemoved, ErrNotLearner, ErrPeerURLExists, ErrTooManyLearners, ErrNoSpace,
	ErrTooManyOps, ErrValueProvided,
	auth.ErrDenied, auth.ErrInvalidManagement, auth.ErrInvalidToken, auth.ErrNameTooLong, auth.ErrNoPasswordUser,
	auth.ErrNoRootRole, auth.ErrNoRootUser, auth.ErrNotEnabled, auth.ErrOldRevision, auth.ErrPermissionNotGiven,
	auth.ErrPermissionNotGranted, auth.ErrRoleEmpty, auth.ErrRoleExists, auth.ErrRoleNotFound, auth.ErrRoleNotGranted,
	auth.ErrUserEmpty, auth.ErrUserExists, auth.ErrUserNotFound, auth.ErrWrongPassword,
	ErrNotBarred, ErrNoVoterPolicy, ErrNoWait, ErrVoterCount,
	ErrLimit, ErrTooManyLimits,
}

// refusal returns the number of an error, or 0 if it has none.
func refusal(err error) uint64 {
	return uint64(1 + slices.IndexFunc(refusals, func(known error) bool { return errors.Is(err, known) }))
}

// Link is the chain at one entry.
type Link struct {
	Index uint64 // of the entry
	Chain uint64
	First uint64 // the oldest entry at which the store knows the chain
}

// LinkAt returns the chain at an entry, or ErrNoLink. If the chains of two members differ
// at an entry, the members applied this or an earlier entry differently. The chain does not
// show altered stored data until an entry reads that data. LinkAt may wait for the writer.
func (s *Store) LinkAt(index uint64) (Link, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.recentChain.at(index)
}

// LastLink returns the chain at the last applied entry, or a zero Link if the store has no chain yet.
func (s *Store) LastLink() Link {
	s.mu.Lock()
	defer s.mu.Unlock()
	last, _ := s.recentChain.at(s.current.applied.index)
	return last
}

// maxLinks is the number of recent entries whose chain the store remembers: enough to
// compare members while one lags, and to find the entry where they began to differ.
const maxLinks = 64 << 10

// links has the newest values of the chain. They take about 640 KiB at most.
type links struct {
	first  uint64  // index of the entry of values[0]
	values []chain // of consecutive entries
}

func (l *links) add(index uint64, c chain) {
	if index != l.first+uint64(len(l.values)) {
		*l = links{first: index}
	}
	if l.values = append(l.values, c); len(l.values) > maxLinks {
		l.first, l.values = l.first+1, l.values[1:]
	}
}

func (l *links) at(index uint64) (Link, error) {
	if index < l.first || index-l.first >= uint64(len(l.values)) {
		return Link{}, ErrNoLink
	}
	return Link{Index: index, Chain: uint64(l.values[index-l.first]), First: l.first}, nil
}

// chainBytes is the size of the value of chainKey without a format: the index and the chain.
const chainBytes = 16

func encodeChain(p position, format byte) []byte {
	value := words(p.index, uint64(p.chain))
	if format > formatFirst {
		value = append(value, format)
	}
	return value
}

// loadFormat fails if this release does not know the format that the store needs.
func loadFormat(st *loaded, r *backend.Reader) error {
	st.format = formatFirst
	if v := r.Get(backend.Meta, chainKey); len(v) == chainBytes+1 {
		st.format = v[chainBytes]
	}
	if st.format > Format {
		return fmt.Errorf("the store has format %d, and this release knows only %d: use the release that wrote it, or a later one", st.format, Format)
	}
	return nil
}

// loadChain ignores a stored chain that does not belong to the last applied entry:
// another program has written to the store since.
func loadChain(st *loaded, r *backend.Reader) error {
	switch v := r.Get(backend.Meta, chainKey); {
	case v == nil && st.applied.index == 0:
		st.applied.chain = chainBegin
	case v == nil:
	case len(v) != chainBytes && len(v) != chainBytes+1:
		return fmt.Errorf("%s: %d bytes, not %d or %d", chainKey, len(v), chainBytes, chainBytes+1)
	case binary.BigEndian.Uint64(v) == st.applied.index:
		st.applied.chain = chain(binary.BigEndian.Uint64(v[8:]))
	}
	return nil
}
