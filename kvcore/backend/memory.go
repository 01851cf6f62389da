package backend

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"iter"

	"github.com/tidwall/btree"
)

// memory is a store in memory, for tests and simulations. Only WriteTo makes it durable.
type memory struct{ readers }

// memoryState shares most of its tree with older states. A Change in the tree is a record.
type memoryState struct {
	tree  *btree.BTreeG[Change]
	bytes int64 // of all keys and values
}

// NewMemory returns an empty store in memory.
func NewMemory() Backend {
	m := &memory{}
	less := func(a, b Change) bool {
		return a.Bucket < b.Bucket || a.Bucket == b.Bucket && bytes.Compare(a.Key, b.Key) < 0
	}
	m.show(&memoryState{tree: btree.NewBTreeGOptions(less, btree.Options{NoLocks: true})}, 0, 0)
	return m
}

// RestoreMemory returns a store with the content that WriteTo of a memory store wrote. It
// fails with ErrDamaged if r holds anything else.
func RestoreMemory(r io.Reader) (Backend, error) {
	b := new(Batch)
	err := ReadDelta(r, func(bucket Bucket, key, value []byte) error {
		b.Put(bucket, key, value)
		return nil
	})
	if err != nil {
		return nil, err
	}
	m := NewMemory()
	if err := m.Commit(b); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrDamaged, err)
	}
	return m, nil
}

func (m *memory) Commit(b *Batch) error {
	m.commit.Lock()
	defer m.commit.Unlock()
	changes, err := b.all()
	if err != nil {
		return fmt.Errorf("backend: commit to memory: %w", err)
	}
	newest := m.newest.Load()
	if newest == nil {
		return fmt.Errorf("backend: commit to memory: %w", ErrClosed)
	}
	next := *newest.Content.(*memoryState)
	next.tree = next.tree.Copy() // in constant time
	for _, c := range changes {
		var old Change
		if c.Value == nil {
			old, _ = next.tree.Delete(c)
		} else {
			old, _ = next.tree.Set(Change{c.Bucket, bytes.Clone(c.Key), bytes.Clone(c.Value)})
			next.bytes += int64(len(c.Key) + len(c.Value))
		}
		next.bytes -= int64(len(old.Key) + len(old.Value))
	}
	m.show(&next, next.bytes, next.bytes)
	return nil
}

// Defragment implements Backend. A memory store has nothing to defragment.
func (m *memory) Defragment(ctx context.Context, progress func(done, total int64)) error {
	total, _ := m.Size()
	if m.newest.Load() == nil {
		return fmt.Errorf("backend: defragment memory: %w", ErrClosed)
	}
	progress(total, total)
	return ctx.Err()
}

func (s *memoryState) Get(bucket Bucket, key []byte) []byte {
	found, _ := s.tree.Get(Change{Bucket: bucket, Key: key})
	return found.Value
}

func (s *memoryState) Ascend(bucket Bucket, from, to []byte) iter.Seq2[[]byte, []byte] {
	return func(yield func(k, v []byte) bool) {
		s.tree.Ascend(Change{Bucket: bucket, Key: from}, func(r Change) bool {
			return r.Bucket == bucket && (to == nil || bytes.Compare(r.Key, to) < 0) && yield(r.Key, r.Value)
		})
	}
}

func (s *memoryState) Size() int64 {
	return int64(deltaBytes) + s.bytes + int64(s.tree.Len())*recordBytes
}

func (s *memoryState) WriteTo(w io.Writer) (int64, error) {
	return WriteDelta(w, s, nil)
}

func (s *memoryState) end() {}
