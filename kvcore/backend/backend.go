// Package backend stores ordered keys durably, in buckets. It commits atomic batches, each
// with the Raft index and term that it comes from.
//
// There are two implementations: bbolt for members, with etcd's bucket schema in its file,
// and memory for tests and simulations. Both pass one contract test. Readers hold an
// immutable snapshot: they never wait for a commit, and no commit waits for them.
//
// This package is not meant for users, and may change in any release.
package backend

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
)

// Errors of opening and committing.
var (
	ErrInUse   = errors.New("store is in use by another process")
	ErrDamaged = errors.New("store is damaged")
	ErrClosed  = errors.New("store is closed")
	ErrBadKey  = errors.New("key is empty or too long")
	ErrBusy    = errors.New("store is being defragmented")
	ErrNoRoom  = errors.New("disk has no room for a copy of the store")
)

func damaged(format string, args ...any) error {
	return fmt.Errorf("%w: %s", ErrDamaged, fmt.Sprintf(format, args...))
}

// describe adds to an error, if there is one, what was done to which store. Defer it.
func describe(err *error, action, store string) {
	if *err != nil {
		*err = fmt.Errorf("backend: %s %s: %w", action, store, *err)
	}
}

// MaxKeyBytes is the length of the longest key in a bucket. It is bbolt's limit.
const MaxKeyBytes = 32768

// Bucket names one ordered space of keys.
type Bucket uint8

// The buckets, as in etcd's schema.
const (
	Key            Bucket = iota // revision → encoded mvccpb.KeyValue
	Meta                         // applied index, term, compaction progress
	Lease                        // granted leases
	Members                      // members of the cluster
	Alarm                        // raised alarms
	Auth                         // whether authentication is on, and its revision
	AuthUsers                    // users
	AuthRoles                    // roles
	Cluster                      // cluster-wide settings
	MembersRemoved               // ids of removed members
	Buckets                      // number of buckets
)

// Names are the names of the buckets in the file.
var Names = [Buckets]string{"key", "meta", "lease", "members", "alarm", "auth", "authUsers", "authRoles", "cluster", "members_removed"}

// String returns the bucket's name in the file.
func (b Bucket) String() string { return Names[b] }

// Keys of the applied index and term in bucket Meta; values are 8 bytes big-endian.
var (
	IndexKey = []byte("consistent_index")
	termKey  = []byte("term")
)

// A Backend is a durable store. Only one goroutine at a time may call Commit.
type Backend interface {
	// Begin returns an empty batch. Commit stores index and term with the batch, as the
	// applied position; an index of 0 does not change that position.
	Begin(index, term uint64) *Batch

	// Commit writes the batch atomically; it is durable when Commit returns nil. After an
	// error the batch is not visible, but the next open may find it on the disk. If the store has
	// grown by gigabytes while a reader of an earlier commit was open, Commit may wait for its release.
	Commit(b *Batch) error

	// Reader returns the store as of the last commit. It is shared and reference-counted:
	// each call of Reader needs one Release. It returns nil once Close has begun.
	Reader() *Reader

	// Applied returns the applied position of the last commit that had one.
	Applied() (index, term uint64)

	// Size returns the size of the store in bytes, and how many of them hold data.
	Size() (total, inUse int64)

	// Defragment returns unused space of the store to the system. Readers and Commit continue meanwhile. It fails with
	// ErrBusy while another Defragment runs, with ErrNoRoom before the disk is full, with ErrClosed once Close has
	// begun, or with the context's error; after these errors the store is unchanged. It calls progress from time to
	// time with the bytes done and an estimate of the total.
	Defragment(ctx context.Context, progress func(done, total int64)) error

	// Retire is Close without waiting: the last Release of a reader frees the store.
	Retire()

	// Close waits until every reader is released, and frees the store.
	Close() error
}

// decodeUint64 decodes a stored number. A missing key counts as 0.
func decodeUint64(b []byte) uint64 {
	if len(b) != 8 {
		return 0
	}
	return binary.BigEndian.Uint64(b)
}

// A Batch is a list of changes that become durable together. Later changes
// of a key win over earlier ones. It is not safe for concurrent use.
type Batch struct {
	index, term uint64
	changes     []Change
}

// Change sets one key, or deletes it if Value is nil.
type Change struct {
	Bucket     Bucket
	Key, Value []byte
}

// Put sets key to value. Both must stay unchanged until Commit returns. A key
// is 1 to MaxKeyBytes bytes long, or Commit fails with ErrBadKey.
func (b *Batch) Put(bucket Bucket, key, value []byte) {
	if value == nil {
		value = []byte{}
	}
	b.Add(Change{bucket, key, value})
}

// Delete removes key if it is there. key must stay unchanged until Commit returns.
func (b *Batch) Delete(bucket Bucket, key []byte) {
	b.Add(Change{bucket, key, nil})
}

// Grow makes room for n more changes.
func (b *Batch) Grow(n int) { b.changes = slices.Grow(b.changes, n) }

// Add adds changes, as Put or Delete does. It returns b.
func (b *Batch) Add(changes ...Change) *Batch {
	b.changes = append(b.changes, changes...)
	return b
}

// all returns the changes that Commit writes, also those of the applied position.
func (b *Batch) all() ([]Change, error) {
	for _, c := range b.changes {
		if len(c.Key) == 0 || len(c.Key) > MaxKeyBytes {
			return nil, fmt.Errorf("%w: %d bytes in bucket %v", ErrBadKey, len(c.Key), c.Bucket)
		}
	}
	if b.index == 0 {
		return b.changes, nil
	}
	return append(b.changes,
		Change{Meta, IndexKey, binary.BigEndian.AppendUint64(nil, b.index)},
		Change{Meta, termKey, binary.BigEndian.AppendUint64(nil, b.term)},
	), nil
}
