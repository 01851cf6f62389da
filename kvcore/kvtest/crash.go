package kvtest

import (
	"bytes"
	"errors"

	"github.com/coordd/coordd/e2e/must"
	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/kvcore/backend"
)

// CrashMemory closes a store with a backend in memory, and returns that backend as of the last flush.
func CrashMemory(s *kvcore.Store) (b backend.Backend, err error) {
	if err := must.Catch(func() { b = copyMemory(s) }); err != nil {
		return nil, err
	}
	return b, s.Close()
}

func copyMemory(s *kvcore.Store) backend.Backend {
	snapshot := must.Get(s.Snapshot())
	defer snapshot.Close()
	var b bytes.Buffer
	must.Get(snapshot.WriteTo(&b))
	return must.Get(backend.RestoreMemory(&b))
}

// ErrDisk is the error of a Failing backend.
var ErrDisk = errors.New("kvtest: the disk is gone")

// Failing is a backend whose commits fail after Commits successful ones.
type Failing struct {
	backend.Backend
	Commits int // number of commits that will succeed
}

// Commit implements backend.Backend.
func (f *Failing) Commit(b *backend.Batch) error {
	if f.Commits--; f.Commits < 0 {
		return ErrDisk
	}
	return f.Backend.Commit(b)
}
