package main

import (
	"context"
	"fmt"
	"os"
	"sync/atomic"
	"time"

	"github.com/coordd/coordd/e2e/internal/experiment"
	"github.com/coordd/coordd/e2e/must"
	"github.com/coordd/coordd/recipes"
)

// restore takes a backup, acquires locks, restores the backup, and acquires the locks again. It counts the later holders that
// the resource refuses. Without epoch, it deletes the epoch that the restored store has raised.
func restore(epoch bool) scenario {
	return func(t *experiment.T, of *stage, name string, n int, _ int64) int {
		s, counters := newStage(t, of.bin, of.in(name), 1), make([]counter, n)
		s.backUp(t)
		for range 3 {
			if s.lockAndRead(t, counters) > 0 {
				t.Fatalf("the resource refused a holder before the restore")
			}
		}
		s.restore(t, "--bump-revision", "0") // so that only the epoch can make the tokens rise
		if !epoch {
			must.Get(newClient(t, s.store.Endpoints()).Delete(t, recipes.EpochKey))
		}
		return s.lockAndRead(t, counters)
	}
}

// lockAndRead reads each counter under its lock, and returns how many holders were refused.
func (s *stage) lockAndRead(t *experiment.T, counters []counter) int {
	var refused atomic.Int64
	session := newSession(t, s.store.Endpoints(), steadyTTLSeconds)
	t.Each(len(counters), func(i int) {
		hold := must.Get(recipes.NewMutex(session, fmt.Sprint(i), nil).Lock(t))
		if _, admitted := counters[i].read(hold.Token()); !admitted {
			refused.Add(1)
		}
		t.Check(hold.Unlock(t))
	})
	return int(refused.Load())
}

func (s *stage) backUp(t *experiment.T) {
	t.Command(s.access, s.bin+"/coordctl", "--endpoints", s.store.Members[0].ClientURL, "snapshot", "save", s.in("backup"))
}

// restore stops the only member and starts it again with the backup.
func (s *stage) restore(t *experiment.T, flags ...string) {
	m := s.store.Members[0]
	m.Kill()
	t.Check(os.Rename(m.DataDir, s.in("before")))
	args := []string{
		"snapshot", "restore", s.in("backup"), "--data-dir", m.DataDir, "--name", m.Name,
		"--initial-advertise-peer-urls", m.PeerURL, "--initial-cluster", m.Name + "=" + m.PeerURL, "--initial-cluster-token", "e2e",
	}
	t.Command(s.access, s.bin+"/coordctl", append(args, flags...)...)
	t.Check(m.Start())
	t.Check(m.AwaitReady(t))
}

// restoreUnderLoad restores a backup while two holders of each lock take turns to write. A violation is a lost update.
// The experiment fails if the holders of a lock cannot write afterwards, even with the longest leases.
func restoreUnderLoad(t *experiment.T, of *stage, name string, n int, ttlSeconds int64) int {
	s, counters := newStage(t, of.bin, of.in(name), 1), make([]counter, n)
	client, options := newClient(t, s.store.Endpoints()), &recipes.SessionOptions{TTLSeconds: ttlSeconds}
	for i := range 2 * n {
		go func() {
			for t.Err() == nil { // Run returns when the new store does not know the session
				_ = recipes.Run(t, client, options, func(ctx context.Context, session *recipes.Session) error {
					return writeInTurn(ctx, &counters[i%n], recipes.NewMutex(session, fmt.Sprint(i%n), nil))
				})
			}
		}()
	}
	t.Check(awaitWrites(t, counters))
	s.backUp(t)
	t.Check(awaitWrites(t, counters)) // the backup may lack these writes
	s.restore(t)
	stalled, lost := awaitWrites(t, counters), lostUpdates(counters)
	if lost == 0 {
		t.Check(stalled)
	}
	return lost
}

// writeInTurn locks, reads and writes until that fails.
func writeInTurn(ctx context.Context, c *counter, m *recipes.Mutex) (err error) {
	for err == nil {
		err = m.WithHold(ctx, func(ctx context.Context, hold *recipes.Hold) error {
			return experiment.Run(ctx, func(t *experiment.T) { staleHolder{advance: true}.read(t, c, hold)() })
		})
	}
	return err
}

// awaitWrites waits until each counter has grown. It gives up after a minute: holders may lose their leases faster than they get
// their locks.
func awaitWrites(t *experiment.T, counters []counter) error {
	end := time.Now().Add(time.Minute)
	for i := range counters {
		before, _ := counters[i].read(unfenced)
		for value := before; value <= before; value, _ = counters[i].read(unfenced) {
			t.Sleep(10 * time.Millisecond)
			if time.Now().After(end) {
				return fmt.Errorf("no holder writes under lock %d, perhaps because of this: %w", i, recipes.ErrSessionExpired)
			}
		}
	}
	return nil
}
