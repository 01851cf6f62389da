package main

import (
	"bytes"
	"context"
	"crypto/sha256"
	"fmt"
	"io"
	"math"
	"math/rand/v2"
	"time"

	"github.com/coordd/coordd/e2e/internal/experiment"
	"github.com/coordd/coordd/e2e/must"
)

// maintenanceTimeout limits defragmentations and snapshots, which take longer than requests.
const maintenanceTimeout = 15 * time.Second

// operate compacts, defragments, takes a snapshot or resizes the semaphore of the lock users.
func (l *Testbed) operate(ctx context.Context, random *rand.Rand) {
	var err error
	switch s := l.first[random.IntN(len(l.first))]; random.IntN(4) {
	case 0:
		seen := int64(math.MaxInt64) // by all watches
		for _, w := range l.watches {
			seen = min(seen, w.Revision())
		}
		_, err = l.client.Compact(within(ctx, requestTimeout), seen)
	case 1:
		_, err = s.admin.Defragment(within(ctx, maintenanceTimeout), s.ClientURL)
	case 2:
		err = experiment.Run(within(ctx, maintenanceTimeout), s.snapshot)
	case 3:
		_, err = l.client.Put(within(ctx, requestTimeout), semaphore+"/limit", fmt.Sprint(1+random.IntN(4)))
	}
	l.journal.count(err)
}

// snapshot downloads a snapshot and verifies the checksum at its end.
func (s *server) snapshot(t *experiment.T) {
	r := must.Get(s.admin.Snapshot(t))
	defer r.Close()
	backup := must.Get(io.ReadAll(r))
	store := backup[:max(0, len(backup)-sha256.Size)]
	if sum := sha256.Sum256(store); !bytes.Equal(sum[:], backup[len(store):]) {
		s.testbed.fail("a snapshot of %s of %d bytes does not have its checksum", s.Name, len(backup))
	}
}
