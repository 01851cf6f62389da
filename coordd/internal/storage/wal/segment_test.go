package wal

import (
	"bytes"
	"errors"
	"syscall"
	"testing"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/coordd/coordd/coordd/internal/storage/disk"
)

// zeroCounter is a log of 1 MiB segments that counts the writes of zeros to its active segment.
type zeroCounter struct {
	log    *Log
	saved  []*raftpb.Entry
	writes int
}

func newZeroCounter(t *testing.T, allocateErr error) *zeroCounter {
	c, m := new(zeroCounter), disk.NewMemory()
	m.SetFault(func(op disk.Op) error {
		if op.Kind == disk.Allocate {
			return allocateErr
		}
		if op.Kind == disk.Write && isSegment(op.Name) {
			c.writes++
		}
		return nil
	})
	c.log = newLog(t, m, Options{SegmentSize: 1 << 20})
	return c
}

// save saves n frames, whose data have these sizes in turn. It returns how many of them came with zeros.
func (c *zeroCounter) save(t *testing.T, n int, sizes ...int) (withZeros int) {
	t.Helper()
	for i := range n {
		e := entry(uint64(len(c.saved)+1), 1)
		e.Data = bytes.Repeat([]byte{7}, sizes[i%len(sizes)])
		c.saved, c.writes = append(c.saved, e), 0
		if err := c.log.Save(nil, []*raftpb.Entry{e}, true); err != nil {
			t.Fatal(err)
		}
		if c.writes > 1 {
			withZeros++
		}
	}
	return withZeros
}

// reopen opens the log again, and checks its content.
func (c *zeroCounter) reopen(t *testing.T) {
	t.Helper()
	var got *content
	c.log, got = reopen(t, c.log)
	if err := (logModel{entries: c.saved}).explains(got, 0); err != nil {
		t.Error(err)
	}
}

func TestOnlySmallFramesGetZeros(t *testing.T) {
	c := newZeroCounter(t, nil)
	if got := c.save(t, 600, 1000); got != 3 {
		t.Errorf("%d of the small frames came with zeros, want 3", got)
	}
	if got := c.save(t, 100, 30_000, 100); got != 0 {
		t.Errorf("%d frames came with zeros while half of them were large, want none", got)
	}
	if got := c.save(t, 100, 100); got != 1 {
		t.Errorf("%d small frames came with zeros after the large ones, want 1", got)
	}
	c.reopen(t)
	c.save(t, 1, 100) // its zeros must spare the frames that Open has found
	c.reopen(t)
}

func TestSegmentsAreFilledWithoutFallocate(t *testing.T) {
	for _, refusal := range []error{errors.ErrUnsupported, syscall.EPERM} {
		c := newZeroCounter(t, refusal)
		if got := c.save(t, 1100, 1000); got != 0 {
			t.Errorf("%v: %d frames came with zeros, which the segments have already", refusal, got)
		}
		c.save(t, 1, 2<<20)
		c.reopen(t)
	}
}

func TestNewSegmentIsNotWritten(t *testing.T) {
	m := disk.NewMemory()
	m.SetFault(disk.FailNth(2, errors.New("a write besides the header"), func(op disk.Op) bool { return op.Kind == disk.Write }))
	newLog(t, m, Options{SegmentSize: 1 << 20})
}

func TestNoSegmentWithoutItsSpace(t *testing.T) {
	m := disk.NewMemory()
	secondWrite := disk.FailNth(2, syscall.ENOSPC, func(op disk.Op) bool { return op.Kind == disk.Write }) // a header would fit
	m.SetFault(func(op disk.Op) error {
		if op.Kind == disk.Allocate {
			return syscall.ENOSPC
		}
		return secondWrite(op)
	})
	if _, err := small.Create(m, dir, nil, Position{}, nil); !errors.Is(err, syscall.ENOSPC) {
		t.Errorf("Create on a full disk: %v", err)
	}
	if names, err := m.List(dir); err != nil || len(names) > 0 {
		t.Errorf("Create left the files %q, %v", names, err)
	}
}
