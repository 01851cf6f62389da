package fleetlock

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/locksmith/internal/pipeline/health"
	"github.com/coordd/coordd/locksmith/internal/pipeline/quorum/quorumtest"
	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/slots"
)

// zincatiRetry is how long Zincati waits after a refusal, or after an inhibitor has stopped its reboot.
const zincatiRetry = 5 * time.Minute

// forAQuarterHour calls ask as often as Zincati would, at both ends of that time too.
func forAQuarterHour(ask func()) {
	ask()
	for range 3 {
		time.Sleep(zincatiRetry)
		ask()
	}
}

func (s *site) group() *slots.Group { return s.h.group(s.t, "default") }

func (s *site) findsNoRoom(id string) {
	s.t.Helper()
	check(s.t, s.h, request("POST", "/v1/pre-reboot", body(id, "default")), 409, "failed_lock_semaphore_full")
}

func (s *site) releaseAfter(d time.Duration) {
	_, _, err := s.group().ChangePolicy(s.t.Context(), func(p *slots.Policy) {
		p.DeadHolder, p.DeadAfterSeconds = slots.ReleaseAfter, int64(d.Seconds())
	})
	testenv.Must(s.t, err)
}

func (s *site) schedule(schedule slots.Schedule) {
	_, _, err := s.group().ChangeTerms(s.t.Context(), func(_ *slots.Policy, to *slots.Schedule) { *to = schedule })
	testenv.Must(s.t, err)
}

func (s *site) pause() {
	testenv.Must(s.t, s.group().Pause(s.t.Context(), slots.Pause{By: "ann", Reason: "a storm", Since: time.Now()}))
}

func (s *site) hold(id string) {
	s.schedule(slots.Schedule{Holds: []slots.MachineHold{{ID: id, Until: time.Now().Add(24 * time.Hour)}}})
}

func (s *site) wantFailures(want int) {
	s.t.Helper()
	terms, err := s.group().Terms(s.t.Context())
	testenv.Must(s.t, err)
	if terms.Standing.Failures != want {
		s.t.Errorf("the group counts %d failed returns, want %d", terms.Standing.Failures, want)
	}
}

func (s *site) listed() []slots.RefusedClient {
	clients, err := s.group().RefusedClients(s.t.Context(), time.Now())
	testenv.Must(s.t, err)
	return clients
}

// stored returns how many keys begin with a text after the prefix, and the revision of the store.
func (s *site) stored(part string) (keys, revision int64) {
	found, err := s.h.Client.Get(s.t.Context(), s.h.Prefix+part, clientv3.WithPrefix(), clientv3.WithCountOnly())
	testenv.Must(s.t, err)
	return found.Count, found.Header.Revision
}

func TestReleaseAfterCountsFromTheLastSuccess(t *testing.T) {
	runSite(t, "", func(s *site) {
		s.releaseAfter(20 * time.Minute)
		for range 12 {
			time.Sleep(zincatiRetry)
			s.succeeds("pre-reboot", "a")
			s.findsNoRoom("b")
		}
		if events, _ := s.stored("/history/"); events != 1 {
			s.t.Errorf("the history has %d events, want only the grant", events)
		}

		time.Sleep(19 * time.Minute)
		s.findsNoRoom("b")
		time.Sleep(time.Minute)
		s.succeeds("pre-reboot", "b")
		s.wantFailures(1)
	})
}

func TestHolderObeysTheBrakes(t *testing.T) {
	for name, c := range map[string]struct {
		brake func(*site)
		why   string
	}{
		"pause": {(*site).pause, "a storm"},
		"pause of the cluster": {func(s *site) {
			testenv.Must(s.t, s.group().Fleet.Pause(s.t.Context(), slots.Pause{By: "ann", Reason: "a flood"}))
		}, "a flood"},
		"hold": {func(s *site) { s.hold("a") }, "on hold"},
		"blackout": {func(s *site) {
			s.schedule(slots.Schedule{Blackouts: []string{"1999-01-01..2200-01-01 UTC a freeze"}})
		}, "a freeze"},
		"window": {func(s *site) {
			s.schedule(slots.Schedule{Windows: []string{time.Now().UTC().Add(12*time.Hour).Format("15:04") + " 1h UTC"}})
		}, "outside the windows"},
	} {
		for kind, voters := range map[string]string{"worker": "", "voter": "a b c"} {
			t.Run(name+"/"+kind, func(t *testing.T) {
				runSite(t, voters, func(s *site) {
					s.succeeds("pre-reboot", "a")
					c.brake(s)
					s.isRefused("a", c.why, 1)
					if note := s.h.holders(s.t, "default")[0].Note; !strings.Contains(note, c.why) {
						s.t.Errorf("the slot has the note %q, want %q", note, c.why)
					}

					s.schedule(slots.Schedule{})
					testenv.Must(s.t, s.group().Resume(s.t.Context(), "ann", time.Now()))
					testenv.Must(s.t, s.group().Fleet.Resume(s.t.Context(), "ann", time.Now()))
					s.succeeds("pre-reboot", "a")
					if r := s.h.holders(s.t, "default")[0]; r.Note != "" || r.IsStillAsking(time.Now()) {
						s.t.Errorf("the slot still has the refusal: %+v", r)
					}
				})
			})
		}
	}
}

func TestFreeingARefusedHolder(t *testing.T) {
	for name, c := range map[string]struct{ requests, wantFailures int }{
		"it is still asking": {requests: 12, wantFailures: 0},
		"it has gone silent": {requests: 1, wantFailures: 1},
	} {
		t.Run(name, func(t *testing.T) {
			runSite(t, "", func(s *site) {
				s.releaseAfter(time.Hour)
				s.succeeds("pre-reboot", "a")
				s.hold("a")
				for i := range 12 {
					s.findsNoRoom("b")
					if i < c.requests {
						s.isRefused("a", "keeps its slot", 1)
					}
					time.Sleep(zincatiRetry)
				}
				s.succeeds("pre-reboot", "b")
				s.wantFailures(c.wantFailures)
			})
		})
	}
}

func TestLateRefusalDoesNotHideASuccess(t *testing.T) {
	runSite(t, "", func(s *site) {
		s.succeeds("pre-reboot", "a")
		seenBySlowServer, err := s.group().Find(s.t.Context(), "a")
		testenv.Must(s.t, err)
		time.Sleep(time.Second)
		s.succeeds("pre-reboot", "a")

		testenv.Must(s.t, seenBySlowServer.RecordRefusal(s.t.Context(), reason.Reason{Code: reason.Quorum}, time.Now()))
		if r := s.h.holders(s.t, "default")[0]; r.IsStillAsking(time.Now()) {
			s.t.Errorf("a machine that may be rebooting counts as waiting: %+v", r)
		}
	})
}

func TestGoodReturnResetsTheBreaker(t *testing.T) {
	runSite(t, "", func(s *site) {
		s.releaseAfter(time.Hour)
		for i := range 2 * slots.DefaultBreaker {
			s.succeeds("pre-reboot", fmt.Sprint("lost-", i))
			time.Sleep(time.Hour)
			s.succeeds("pre-reboot", "good")
			s.succeeds("steady-state", "without-a-slot")
			s.wantFailures(1)
			s.succeeds("steady-state", "good")
			s.wantFailures(0)
		}
	})
}

func TestSteadyStateWithADamagedPolicy(t *testing.T) {
	runSite(t, "", func(s *site) {
		s.succeeds("pre-reboot", "a")
		_, err := s.h.Client.Put(s.t.Context(), s.h.Prefix+"/slots/groups/default/policy", "{")
		testenv.Must(s.t, err)
		s.succeeds("steady-state", "a")
		if held, _ := s.stored("/slots/holders/"); held != 0 {
			s.t.Error("the slot is still held")
		}
	})
}

func TestHoldersAboveTheLimitGoOneAtATime(t *testing.T) {
	runSite(t, "", func(s *site) {
		s.h.setMax(s.t, "default", 2)
		s.succeeds("pre-reboot", "a")
		s.succeeds("pre-reboot", "b")
		s.h.setMax(s.t, "default", 1)

		bothWait := func() {
			s.findsNoRoom("a")
			s.findsNoRoom("b")
		}
		forAQuarterHour(bothWait) // b may be acting on its first answer
		time.Sleep(time.Hour)
		forAQuarterHour(bothWait) // b may have crashed

		s.succeeds("pre-reboot", "a")
		s.findsNoRoom("b")
		s.succeeds("steady-state", "a")
		s.findsNoRoom("c")
		s.succeeds("pre-reboot", "b")
	})
}

func TestHolderWaitsForAMachineThatHasFailedSince(t *testing.T) {
	runSite(t, "", func(s *site) {
		s.succeeds("pre-reboot", "a")
		failed, err := s.group().FailWithoutSlot(s.t.Context(), slots.Record{Request: slots.Request{ID: "x", TakenBy: slots.TakenByAgent}}, "no network", time.Now())
		testenv.Must(s.t, err)
		forAQuarterHour(func() { s.findsNoRoom("a") })

		testenv.Must(s.t, failed.CheckLimits(s.t.Context(), health.Down)) // its repair does not wait for the client
		testenv.Must(s.t, failed.Release(s.t.Context()))
		s.succeeds("pre-reboot", "a")
	})
}

func TestHolderWaitsForAMachineThatHasCrashedSince(t *testing.T) {
	runSite(t, "", func(s *site) {
		s.succeeds("pre-reboot", "a")
		_, err := s.h.Client.Put(s.t.Context(), s.h.Prefix+"/machines/default/x/web-1", `{"id":"x","group":"default","hostname":"web-1"}`)
		testenv.Must(s.t, err)
		forAQuarterHour(func() { s.findsNoRoom("a") })
		if r := s.h.holders(s.t, "default")[0]; !strings.Contains(r.Note, "web-1") {
			s.t.Errorf("the slot has the note %q, want the name of the machine", r.Note)
		}
	})
}

func TestVotersWithSlotsGoOneAtATime(t *testing.T) {
	runSite(t, "a b c", func(s *site) {
		s.h.setMax(s.t, "default", 2)
		s.succeeds("pre-reboot", "x")
		s.succeeds("pre-reboot", "y")
		testenv.Must(s.t, quorumtest.Claim(s.t.Context(), s.h.Client, s.h.Prefix, "a", "x"))
		testenv.Must(s.t, quorumtest.Claim(s.t.Context(), s.h.Client, s.h.Prefix, "b", "y"))

		forAQuarterHour(func() {
			s.isRefused("x", "y holds a slot", 2)
			s.isRefused("y", "x holds a slot", 2)
		})
		s.succeeds("pre-reboot", "x")
		s.isRefused("y", "x holds a slot", 2)
		s.succeeds("steady-state", "x")
		s.succeeds("pre-reboot", "y")
	})
}

func TestClaimOfAMachineIDCoversZincati(t *testing.T) {
	const machineID, zincatiID = "c988d2509fdf4cdcbed39037c56406fb", "501ec20cfa2540778193fbc73db10236"
	runSite(t, "a b c", func(s *site) {
		s.h.setMax(s.t, "default", 2)
		testenv.Must(s.t, quorumtest.Claim(s.t.Context(), s.h.Client, s.h.Prefix, "a", machineID))
		s.states["c"] = quorumtest.Dead
		s.isRefused(zincatiID, "c: does not answer", 0)

		clear(s.states)
		s.succeeds("pre-reboot", zincatiID)
		s.succeeds("pre-reboot", zincatiID)
		s.isRefused("b", "also runs a member", 1)
	})
}

func TestHoldOfAMachineIDCoversZincati(t *testing.T) {
	const machineID, zincatiID = "c988d2509fdf4cdcbed39037c56406fb", "501ec20cfa2540778193fbc73db10236"
	runSite(t, "", func(s *site) {
		s.hold(machineID)
		s.isRefused(zincatiID, "on hold", 0)

		_, err := s.group().Unhold(s.t.Context(), zincatiID, "ann", time.Now())
		testenv.Must(s.t, err)
		s.succeeds("pre-reboot", zincatiID)
	})
}

func TestRefusedClientsAreListed(t *testing.T) {
	runSite(t, "", func(s *site) {
		began := time.Now()
		s.succeeds("pre-reboot", "a")
		for _, id := range []string{"b", "restarted", "silent"} {
			s.findsNoRoom(id)
		}
		_, before := s.stored("/")
		s.findsNoRoom("b")
		if _, after := s.stored("/"); after != before {
			s.t.Error("the same refusal was written again at once")
		}

		s.succeeds("steady-state", "restarted")
		if got := s.listed(); len(got) != 2 || got[0].Reason.Code != reason.Full {
			s.t.Errorf("the list is %+v, want b and silent in a full group", got)
		}

		s.hold("b")
		for range 3 {
			time.Sleep(zincatiRetry)
			s.isRefused("b", "on hold", 1)
		}
		if got := s.listed(); len(got) != 1 || got[0].ID != "b" || got[0].Reason.Code != reason.OnHold || !got[0].Since.Equal(began) {
			s.t.Errorf("the list is %+v, want b on hold, waiting since its first request", got)
		}

		s.schedule(slots.Schedule{})
		s.succeeds("steady-state", "a")
		s.succeeds("pre-reboot", "b")
		for _, part := range []string{"/refused/", "/queue/"} {
			if keys, _ := s.stored(part); keys != 0 {
				s.t.Errorf("%d keys remain in %s", keys, part)
			}
		}
	})
}

func TestListOfRefusedClientsIsBounded(t *testing.T) {
	runSite(t, "", func(s *site) {
		s.h.Groups = []string{AnyGroup}
		testenv.Must(s.t, s.group().Fleet.Pause(s.t.Context(), slots.Pause{By: "ann", Reason: strings.Repeat("long ", 1000)}))
		refuseMany := func(groupOf func(int) string) {
			var asking sync.WaitGroup
			for i := range 120 {
				asking.Go(func() {
					check(s.t, s.h, request("POST", "/v1/pre-reboot", body(fmt.Sprint(i), groupOf(i))), 409, "failed_lock_refused")
				})
			}
			asking.Wait()
		}

		refuseMany(func(int) string { return "default" })
		isLong := func(c slots.RefusedClient) bool { return len(c.Reason.Detail) > 500 }
		if got := s.listed(); len(got) != slots.MaxRefusedClients || slices.ContainsFunc(got, isLong) {
			s.t.Errorf("the group lists %d clients, want %d with short reasons", len(got), slots.MaxRefusedClients)
		}
		refuseMany(func(i int) string { return fmt.Sprint("group-", i) })
		if keys, _ := s.stored("/refused/"); keys != 100 {
			s.t.Errorf("the list has %d keys, want 100", keys)
		}

		time.Sleep(time.Hour)
		s.isRefused("late", "paused", 0)
		if keys, _ := s.stored("/refused/"); keys != 1 {
			s.t.Errorf("the list has %d keys, want only that of the last client", keys)
		}
	})
}

// fullStore refuses each transaction that has a put.
type fullStore struct{ clientv3.KV }

type fullTxn struct {
	clientv3.Txn
	puts bool
}

func (s fullStore) Txn(ctx context.Context) clientv3.Txn { return fullTxn{Txn: s.KV.Txn(ctx)} }

func (t fullTxn) If(conditions ...clientv3.Cmp) clientv3.Txn {
	return fullTxn{Txn: t.Txn.If(conditions...)}
}

func (t fullTxn) Then(ops ...clientv3.Op) clientv3.Txn {
	return fullTxn{t.Txn.Then(ops...), slices.ContainsFunc(ops, clientv3.Op.IsPut)}
}

func (t fullTxn) Commit() (*clientv3.TxnResponse, error) {
	if t.puts {
		return nil, rpctypes.ErrNoSpace
	}
	return t.Txn.Commit()
}

func TestFullStore(t *testing.T) {
	runSite(t, "", func(s *site) {
		s.succeeds("pre-reboot", "a")
		s.h.Client.KV = fullStore{s.h.Client.KV}

		s.findsNoRoom("b") // although it cannot be listed
		check(s.t, s.h, request("POST", "/v1/pre-reboot", body("a", "default")), 503, "store_unavailable")
		s.succeeds("steady-state", "a")
		if held := s.held(); held != 0 {
			s.t.Errorf("%d slots are held after the release", held)
		}
	})
}
