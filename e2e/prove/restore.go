package main

import (
	"context"
	"fmt"
	"os"
	"sync/atomic"
	"time"

	"github.com/coordd/coordd/e2e/holders"
	"github.com/coordd/coordd/e2e/lincheck"
	"github.com/coordd/coordd/e2e/trial"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/fence"
)

// restore takes a backup, acquires locks, restores the backup, and acquires the locks again. It counts later tokens that
// are not higher than the earlier ones. Without epoch, it deletes the epoch that the restored store has raised.
func restore(epoch bool) experiment {
	return func(t *trial.T, of *stage, name string, n int) outcome {
		s, resource := newStage(t, of.programs, of.in(name), 1), holders.NewResource()
		s.backUp(t)
		before, _ := s.lockAndWrite(t, resource, n, 3)
		s.restore(t, epoch)
		after, refused := s.lockAndWrite(t, resource, n, 1)
		found := outcome{note: fmt.Sprintf("%d legitimate holders refused", refused)}
		for i := range n {
			if after[i].Fields().Epoch == before[i].Fields().Epoch && after[i].Revision() <= before[i].Revision() {
				found.violations++
			}
		}
		if epoch {
			found.violations = max(found.violations, refused)
		}
		return found
	}
}

// lockAndWrite locks, writes and unlocks the given number of times. It returns the last tokens, and the number of refused
// writes in the last round.
func (s *stage) lockAndWrite(t *trial.T, r *holders.Resource, n, rounds int) (tokens []fence.Token, refused int) {
	session := newSession(t, newClient(t, s.store.Endpoints()), steadyTTLSeconds)
	tokens = make([]fence.Token, n)
	for range rounds {
		var count atomic.Int64
		each(t, n, func(t *trial.T, i int) {
			name := fmt.Sprint(i)
			hold, err := recipes.NewMutex(session, name, nil).Lock(t)
			h := newHolder(t, r, name, hold, err)
			tokens[i] = h.Token()
			if h.write(t) {
				count.Add(1)
			}
			t.Check(h.Unlock(t))
		})
		refused = int(count.Load())
	}
	return tokens, refused
}

func (s *stage) backUp(t *trial.T) {
	s.coordctl(t, "--endpoints", s.store.Members[0].ClientURL, "snapshot", "save", s.in("backup"))
}

// restore stops the only member and starts it again with the backup.
func (s *stage) restore(t *trial.T, epoch bool) {
	m := s.store.Members[0]
	m.Kill()
	t.Check(os.Rename(m.DataDir, s.in("before")))
	s.coordctl(t, "snapshot", "restore", s.in("backup"), "--data-dir", m.DataDir, "--name", m.Name,
		"--initial-advertise-peer-urls", m.PeerURL, "--initial-cluster", m.Name+"="+m.PeerURL, "--initial-cluster-token", "e2e")
	t.Check(m.Start())
	t.Check(m.AwaitReady(t))
	if !epoch {
		_, err := newClient(t, []string{m.ClientURL}).Delete(t, recipes.EpochKey)
		t.Check(err)
	}
}

// restoreUnderLoad restores a backup while two holders of each lock take turns to write. A violation is a lost update.
// The experiment fails if the holders of a lock cannot write afterwards, even with the longest leases.
func restoreUnderLoad(t *trial.T, of *stage, name string, n int, ttlSeconds int64) outcome {
	s, resource := newStage(t, of.programs, of.in(name), 1), holders.NewResource()
	client, options := newClient(t, s.store.Endpoints()), &recipes.SessionOptions{TTLSeconds: ttlSeconds}
	working, stop := context.WithCancel(t)
	t.Cleanup(stop)
	for i := range 2 * n {
		go func() {
			for working.Err() == nil { // Run returns when the new store does not know the session
				recipes.Run(working, client, options, func(ctx context.Context, session *recipes.Session) error {
					return writeInTurn(ctx, resource, session, fmt.Sprint(i%n))
				})
			}
		}()
	}
	t.Check(awaitWrites(t, resource, n))
	s.backUp(t)
	t.Check(awaitWrites(t, resource, n)) // the backup may lack these writes
	s.restore(t, true)
	stalled := awaitWrites(t, resource, n)
	if lost := holders.LostUpdates(resource.Log()); len(lost) > 0 {
		return outcome{violations: len(lost), note: lost[0]}
	}
	t.Check(stalled)
	return outcome{}
}

// writeInTurn locks, reads and writes until that fails.
func writeInTurn(ctx context.Context, r *holders.Resource, s *recipes.Session, name string) error {
	for {
		err := recipes.NewMutex(s, name, nil).WithHold(ctx, func(ctx context.Context, hold *recipes.Hold) error {
			return trial.Run(ctx, func(t *trial.T) {
				h := newHolder(t, r, name, hold, nil)
				h.prepare(t, true)
				h.write(t)
			})
		})
		if err != nil {
			return err
		}
	}
}

// awaitWrites waits until there is a new write under each of n locks. After a minute it returns errTooSlow: holders may lose
// their leases faster than they get their locks.
func awaitWrites(ctx context.Context, r *holders.Resource, n int) error {
	behind, end := len(r.Log()), time.Now().Add(time.Minute)
	for {
		wrote := map[string]bool{}
		for _, l := range r.Log()[behind:] {
			if l.Do == lincheck.Write && !l.Answer.Refused {
				wrote[l.Name] = true
			}
		}
		switch {
		case len(wrote) == n:
			return nil
		case time.Now().After(end):
			return fmt.Errorf("no holder writes under %d of %d locks, or %w", n-len(wrote), n, errTooSlow)
		}
		if err := trial.Pause(ctx, 50*time.Millisecond); err != nil {
			return err
		}
	}
}
