package coordtest_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/fence"
)

var errPoison = errors.New("a poisoned row")

// recorded collects values from several goroutines.
type recorded[T any] struct {
	mu     sync.Mutex
	values []T
}

func (r *recorded[T]) add(value T) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.values = append(r.values, value)
}

func (r *recorded[T]) all() []T {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.values)
}

// capturedLog has the lines of the default logger.
type capturedLog struct{ recorded[string] }

// captureLog redirects the default logger until the test ends. The test must not be parallel.
func captureLog(t *testing.T) *capturedLog {
	logged, before := new(capturedLog), log.Writer()
	log.SetOutput(logged)
	t.Cleanup(func() { log.SetOutput(before) })
	return logged
}

func (l *capturedLog) Write(line []byte) (int, error) {
	l.add(string(line))
	return len(line), nil
}

func (l *capturedLog) linesWith(text string) []string {
	return slices.DeleteFunc(l.all(), func(line string) bool { return !strings.Contains(line, text) })
}

// inRetryingTeam is inTeam for workers with RetryFailedShards.
func inRetryingTeam(t *testing.T, shards int, test func(*team, *capturedLog)) {
	inTeam(t, shards, func(m *team) {
		m.locker.RetryFailedShards = true
		test(m, captureLog(m.T))
	})
}

func alwaysFail(context.Context, int, fence.Token) error { return errPoison }

func TestBadShardsFailAlone(t *testing.T) {
	inRetryingTeam(t, 64, func(m *team, logged *capturedLog) {
		work := func(ctx context.Context, shard int, token fence.Token) error {
			switch shard {
			case 7:
				return errPoison
			case 37:
				panic("a bug")
			}
			return untilStopped(ctx, shard, token)
		}
		checkOthersWork := func(when string) {
			m.Helper()
			running := 0
			for _, share := range m.shares() {
				running += len(share)
			}
			if running != 62 || len(m.places("mail/7")) != 1 || len(m.places("mail/37")) != 1 {
				m.Errorf("%s, the workers run the shards %v, and must also hold 7 and 37", when, m.shares())
			}
		}

		var workers []*sharer
		for i := range 5 {
			workers = append(workers, m.start(fmt.Sprint("w", i), work))
		}
		time.Sleep(time.Minute)
		checkOthersWork("after the start")

		for i, worker := range workers {
			worker.stop()
			if err := <-worker.result; !errors.Is(err, context.Canceled) {
				m.Errorf("a worker has ended with %v", err)
			}
			workers[i] = m.start(fmt.Sprint("new", i), work)
			time.Sleep(rebalance)
			checkOthersWork("during the deploy")
		}

		workers[2].Partition()
		time.Sleep(defaultTTL + rebalance)
		checkOthersWork("after a crash")

		failed, panicked := logged.linesWith(`shard=7 error="a poisoned row"`), logged.linesWith(`shard=37 error="panic: a bug"`)
		if len(failed) == 0 || len(panicked) == 0 || len(failed)+len(panicked) != len(logged.linesWith("will be retried")) {
			m.Errorf("the log must name the two bad shards, with their causes: %q", logged.all())
		}
		if len(logged.linesWith("shareretry_test.go")) < len(panicked) {
			m.Error("the log lacks the stack of a panic")
		}
	})
}

func TestFailingShardKeepsItsLockAndBacksOff(t *testing.T) {
	inRetryingTeam(t, 1, func(m *team, _ *capturedLog) {
		var pauses recorded[time.Duration]
		var lastEnd time.Time
		var last context.Context
		var first fence.Token
		const longAttempt = 15 // it runs for 20 s
		m.start("w", func(ctx context.Context, _ int, token fence.Token) error {
			if last == nil {
				first = token
			} else {
				pauses.add(time.Since(lastEnd))
			}
			if token != first || ctx.Err() != nil || recipes.HoldFromContext(ctx).Token() != first {
				m.Errorf("an attempt has the token %s after %s, and its context the error %v", token, first, ctx.Err())
			}
			if last != nil && last.Err() == nil {
				m.Error("the context of the former attempt is alive")
			}

			if len(pauses.all()) == longAttempt {
				time.Sleep(20 * time.Second)
			}
			last, lastEnd = ctx, time.Now()
			return errPoison
		})
		time.Sleep(10 * time.Minute)

		all := pauses.all()
		growing, longest := all[:8], all[8:longAttempt]
		if !slices.IsSorted(growing) || growing[0] > time.Second || slices.Min(longest) < 20*time.Second || slices.Max(all) > 30*time.Second {
			m.Errorf("the pauses must grow to at most 30 s: %v", all)
		}
		if all[longAttempt] > time.Second {
			m.Errorf("after an attempt that has worked for a while, the pause is %v", all[longAttempt])
		}
	})
}

func TestPauseDelaysNeitherHandoverNorShutdown(t *testing.T) {
	inRetryingTeam(t, 2, func(m *team, _ *capturedLog) {
		failing := m.start("failing", alwaysFail)
		time.Sleep(time.Minute)
		awaitAttempt := func() { // after which that shard pauses for over 20 s
			for m.takeStarts(); len(m.takeStarts()) == 0; {
				time.Sleep(10 * time.Millisecond)
			}
		}

		awaitAttempt()
		m.start("healthy", untilStopped)
		time.Sleep(rebalance)
		if share := m.shares()["healthy"]; len(share) != 1 {
			m.Errorf("the newcomer has the shards %v", share)
		}

		awaitAttempt()
		began := time.Now()
		failing.stop()
		if err := <-failing.result; !errors.Is(err, context.Canceled) || time.Since(began) > time.Second {
			m.Errorf("Share returns %v after %v", err, time.Since(began))
		}
	})
}

func TestNotifyReportsFailedAttempts(t *testing.T) {
	inRetryingTeam(t, 1, func(m *team, _ *capturedLog) {
		var events recorded[recipes.Event]
		m.locker.Notify = new(events.add)
		attempts := 0
		worker := m.start("w", func(ctx context.Context, shard int, token fence.Token) error {
			time.Sleep(time.Second)
			switch attempts++; attempts {
			case 1:
				return errPoison
			case 2:
				_ = []int{}[shard]
			}
			return untilStopped(ctx, shard, token) // the error after a stop is no failure
		})
		time.Sleep(time.Minute)
		worker.stop()
		<-worker.result

		var states []string
		all := events.all()
		for _, e := range all {
			states = append(states, fmt.Sprint(e.Name, " ", e.State))
		}
		if want := []string{"mail/0 holding", "mail/0 retrying", "mail/0 retrying", "mail/0 released"}; !slices.Equal(states, want) {
			m.Fatalf("the events are %q, want %q", states, want)
		}
		if _, isBug := errors.AsType[runtime.Error](all[2].Err); !isBug || !errors.Is(all[1].Err, errPoison) || all[1].After != time.Second {
			m.Errorf("the failed attempts are reported as %+v and %+v", all[1], all[2])
		}
	})
}

func TestNilStillEndsARetryingShare(t *testing.T) {
	inRetryingTeam(t, 4, func(m *team, _ *capturedLog) {
		worker := m.start("w", func(_ context.Context, shard int, _ fence.Token) error {
			if shard == 2 {
				time.Sleep(time.Minute)
				return nil
			}
			return errPoison
		})
		time.Sleep(time.Minute + rebalance)

		if len(worker.result) == 0 || <-worker.result != nil {
			m.Error("Share has not returned nil")
		}
	})
}

func TestPanicWhileAShardMovesEndsNoWorker(t *testing.T) {
	inRetryingTeam(t, 2, func(m *team, logged *capturedLog) {
		m.start("buggy", func(ctx context.Context, _ int, _ fence.Token) error {
			<-ctx.Done()
			panic("in the cleanup")
		})
		time.Sleep(rebalance)
		m.start("next", untilStopped)
		time.Sleep(time.Minute)

		m.checkEven(2)
		if lines := logged.linesWith(`panic="in the cleanup"`); len(lines) != 1 {
			m.Errorf("the log has %q", logged.all())
		}
	})
}

// The worker has not been told that its lock was broken. It must ask before it starts the function again.
func TestNoAttemptStartsWithALostLock(t *testing.T) {
	inRetryingTeam(t, 1, func(m *team, _ *capturedLog) {
		refuse := make(chan struct{})
		var tokens recorded[fence.Token]
		worker := m.start("w", func(ctx context.Context, _ int, token fence.Token) error {
			tokens.add(token)
			select {
			case <-refuse:
				return fence.ErrStale
			case <-ctx.Done():
				return nil
			}
		})
		time.Sleep(rebalance)

		worker.Partition()
		m.breakHolder("mail/0")
		refuse <- struct{}{}
		time.Sleep(time.Second)
		synctest.Wait()
		worker.Heal()
		time.Sleep(2 * rebalance)

		if all := tokens.all(); len(all) != 2 || all[0] == all[1] {
			m.Errorf("the attempts had the tokens %v, want two different ones", all)
		}
	})
}

func TestGracePeriodGivesShardsTimeToStop(t *testing.T) {
	inTeam(t, 4, func(m *team) {
		m.locker = recipes.Locker{TTLSeconds: 20, GracePeriod: 6 * time.Second}
		far := m.start("far", func(ctx context.Context, _ int, _ fence.Token) error {
			<-ctx.Done()
			time.Sleep(5 * time.Second)
			return nil
		})
		m.start("near", untilStopped)
		time.Sleep(rebalance)

		far.Partition()
		time.Sleep(20*time.Second + rebalance)
		m.checkEven(1) // the team has checked that no two functions of a shard ran at a time
	})
}
