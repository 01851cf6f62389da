package adapters

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/testutil"
	clientv3 "go.etcd.io/etcd/client/v3"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/leaderelection"
	"sigs.k8s.io/controller-runtime/pkg/manager"

	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/coordtest"
	"github.com/coordd/coordd/recipes/fence"
)

func TestMetrics(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client, registry := coordtest.Start(t).NewClient(t), prometheus.NewRegistry()
		session, err := recipes.NewSession(t.Context(), client.Client, &recipes.SessionOptions{Notify: NewMetrics(registry)})
		if err != nil {
			t.Fatal(err)
		}
		defer session.Close()
		mutex := recipes.NewMutex(session, "report\xff", nil)
		for range 3 {
			_, _ = mutex.TryLock(t.Context())
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, _ = mutex.Lock(ctx)
		const want = `
# HELP recipes_events_total Acquisitions that reached a state: waiting, holding, released, lost, busy, timeout, unavailable, failed or retrying.
# TYPE recipes_events_total counter
recipes_events_total{kind="lock",name="report?",state="busy"} 2
recipes_events_total{kind="lock",name="report?",state="holding"} 1
recipes_events_total{kind="lock",name="report?",state="timeout"} 1
recipes_events_total{kind="lock",name="report?",state="waiting"} 1
`
		if err := testutil.GatherAndCompare(registry, strings.NewReader(want), "recipes_events_total"); err != nil {
			t.Error(err)
		}
		if n := testutil.CollectAndCount(registry, "recipes_acquire_duration_seconds"); n != 1 {
			t.Errorf("there are %d histograms", n)
		}
	})
}

func TestMetricsOfALocker(t *testing.T) {
	client, registry := coordtest.Start(t).NewClient(t), prometheus.NewRegistry()
	locker := recipes.Locker{Notify: new(NewMetrics(registry))}
	err := locker.Lead(t.Context(), client.Client, "scheduler", "me", func(context.Context, fence.Token) error { return nil })
	if err != nil {
		t.Fatal(err)
	}

	const want = `
# HELP recipes_events_total Acquisitions that reached a state: waiting, holding, released, lost, busy, timeout, unavailable, failed or retrying.
# TYPE recipes_events_total counter
recipes_events_total{kind="election",name="scheduler",state="holding"} 1
recipes_events_total{kind="election",name="scheduler",state="released"} 1
`
	if err := testutil.GatherAndCompare(registry, strings.NewReader(want), "recipes_events_total"); err != nil {
		t.Error(err)
	}
}

// Three hosts run a job once a minute, also after an outage that has ended their sessions.
func TestGocron(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := coordtest.Start(t)
		time.Sleep(time.Until(time.Now().Truncate(time.Minute).Add(90 * time.Second)))
		ctx, stop := context.WithCancel(t.Context())
		var hosts sync.WaitGroup
		defer hosts.Wait()
		defer stop()
		var runs atomic.Int32
		for range 3 {
			sessions := recipes.NewSessionProvider(server.NewClient(t).Client, nil)
			hosts.Go(func() {
				err := Schedule(ctx, sessions, "cleanup", "* * * * *", time.Minute, func(context.Context) error { runs.Add(1); return nil })
				if err := errors.Join(err, sessions.Close()); err != nil {
					t.Error(err)
				}
			})
		}
		wantRuns := func(after time.Duration, want int32) {
			t.Helper()
			if time.Sleep(after); runs.Load() != want {
				t.Errorf("the job has run %d times, want %d", runs.Load(), want)
			}
		}
		wantRuns(2*time.Minute, 2)
		server.Pause()
		wantRuns(40*time.Second, 2)
		server.Resume()
		wantRuns(80*time.Second, 4) // with the one that was due during the outage
	})
}

// term is a leader at work.
type term struct {
	identity string
	ctx      context.Context
}

func TestClientGo(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server, terms, ended := coordtest.Start(t), make(chan term), make(chan error, 3)
		clients, stops := map[string]*coordtest.Client{}, map[string]context.CancelFunc{}
		var working atomic.Int32
		for _, identity := range []string{"a", "b", "c"} {
			ctx, stop := context.WithCancel(t.Context())
			defer stop()
			client := server.NewClient(t)
			clients[identity], stops[identity] = client, stop
			go func() {
				ended <- LeadWithClientGo(ctx, client.Client, "controller", identity, func(ctx context.Context) error {
					if working.Add(1) > 1 {
						t.Error("two lead at the same time")
					}
					defer working.Add(-1)
					terms <- term{identity, ctx}
					<-ctx.Done()
					time.Sleep(3 * time.Second) // to stop
					return nil
				})
			}()
		}
		first := <-terms
		if time.Sleep(5 * time.Minute); first.ctx.Err() != nil {
			t.Fatal("the leader has stopped for no reason")
		}
		stops[first.identity]()
		second := <-terms
		if err := <-ended; err != nil {
			t.Errorf("the leader that was told to stop returned %v", err)
		}
		clients[second.identity].Partition()
		third := <-terms
		clients[second.identity].Heal()
		if err := <-ended; err == nil {
			t.Error("the leader that was cut off returned no error")
		}
		before, _ := fence.FromContext(second.ctx)
		after, _ := fence.FromContext(third.ctx)
		if order, err := before.Compare(after); order >= 0 {
			t.Errorf("token %v follows %v: %v", after, before, err)
		}
		stops[third.identity]()
		<-ended
	})
}

// An elector by itself, as a manager runs it, stops before the store lets another candidate lead.
func TestElectorStopsInTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client := coordtest.Start(t).NewClient(t)
		lock := NewLeaderLock(client.Client, "controller", "a", leaseDuration)
		defer lock.Close()
		defer client.Heal()
		leaderelection.RunOrDie(t.Context(), leaderelection.LeaderElectionConfig{
			Lock: lock, LeaseDuration: leaseDuration, RenewDeadline: 10 * time.Second, RetryPeriod: 2 * time.Second,
			Callbacks: leaderelection.LeaderCallbacks{OnStartedLeading: func(context.Context) { client.Partition() }, OnStoppedLeading: func() {}},
		})
		if err := lock.Hold().Valid(); err != nil {
			t.Errorf("the elector stopped after the end of its hold: %v", err)
		}
	})
}

func TestManager(t *testing.T) {
	kubernetes := httptest.NewServer(http.NotFoundHandler())
	defer kubernetes.Close()
	server, terms := coordtest.Start(t), make(chan term, 2)
	start := func(client *clientv3.Client, identity string) (stop func()) {
		ctx, cancel := context.WithCancel(t.Context())
		controller := manager.RunnableFunc(func(ctx context.Context) error {
			terms <- term{identity, ctx}
			<-ctx.Done()
			return nil
		})
		ended := make(chan error)
		go func() {
			ended <- LeadWithManager(ctx, client, "controller", identity, &rest.Config{Host: kubernetes.URL},
				func(m manager.Manager) error { return m.Add(controller) })
		}()
		return func() {
			if cancel(); <-ended != nil {
				t.Errorf("the manager %s failed", identity)
			}
		}
	}
	client := server.NewClient(t).Client
	stopFirst := start(client, "first")
	first := <-terms
	defer start(client, "second")()
	for leases := 0; leases < 2; time.Sleep(10 * time.Millisecond) { // until the second campaigns
		all, err := client.Leases(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		leases = len(all.Leases)
	}
	if len(terms) > 0 {
		t.Fatal("both managers lead")
	}
	stopFirst()
	if second := <-terms; first.ctx.Err() == nil || second.identity != "second" {
		t.Errorf("%s leads, and the first has ended with %v", second.identity, first.ctx.Err())
	}
}
