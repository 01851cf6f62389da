package main

import (
	"bytes"
	"context"
	"crypto/sha256"
	"fmt"
	"io"
	"math/rand/v2"
	"time"

	"github.com/coordd/coordd/e2e/holders"
	"github.com/coordd/coordd/e2e/lincheck"
	"github.com/coordd/coordd/recipes"
)

// upkeepPatience limits defragmentations and snapshots, which take longer than requests.
const upkeepPatience = 15 * time.Second

// operate compacts, defragments, takes a snapshot or resizes the semaphore of the lock users.
func (l *Lab) operate(ctx context.Context, random *rand.Rand) {
	switch s := l.first[random.IntN(len(l.first))]; random.IntN(4) {
	case 0:
		_, err := l.client.Compact(within(ctx, requestTimeout), l.watches.revision())
		l.journal.count(err, true)
	case 1:
		_, err := s.admin.Defragment(within(ctx, upkeepPatience), s.ClientURL)
		l.journal.count(err, true)
	case 2:
		l.journal.count(l.snapshot(within(ctx, upkeepPatience), s), false)
	case 3:
		l.resize(ctx, 1+random.Int64N(4))
	}
}

// resize changes the limit of the semaphore.
func (l *Lab) resize(ctx context.Context, limit int64) {
	op := lincheck.Op{Call: holders.Now(), Do: lincheck.SetLimit, Weight: limit}
	_, err := l.client.Put(within(ctx, requestTimeout), recipes.DefaultSemaphorePrefix+"/"+semaphore+"/limit", fmt.Sprint(op.Weight))
	switch op.Return = holders.Now(); l.journal.count(err, true) {
	case Failed:
		return
	case Unknown:
		op.Return = lincheck.Never
	}
	l.notes.Add(Note{Lock: semaphore, Op: &op}, nil)
}

// snapshot downloads a snapshot and verifies the checksum at its end.
func (l *Lab) snapshot(ctx context.Context, m *server) error {
	r, err := m.admin.Snapshot(ctx)
	if err != nil {
		return err
	}
	defer r.Close()
	backup, err := io.ReadAll(r)
	if err != nil {
		return err
	}
	store := backup[:max(0, len(backup)-sha256.Size)]
	if sum := sha256.Sum256(store); !bytes.Equal(sum[:], backup[len(store):]) {
		l.complain("a snapshot of %s of %d bytes does not have its checksum", m.Name, len(backup))
	}
	return nil
}
