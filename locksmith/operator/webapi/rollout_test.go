package webapi_test

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/coordd/coordd/coordd"
	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/operator/report"
	"github.com/coordd/coordd/locksmith/operator/webapi"
	"github.com/coordd/coordd/locksmith/slots"
)

// step is a request, with its status and a part of its answer.
type step struct {
	request string
	status  int
	text    string
}

func (m *member) do(t *testing.T, steps ...step) {
	t.Helper()
	for _, s := range steps {
		if status, answer := m.call(t, "", s.request); status != s.status || !strings.Contains(answer, s.text) {
			t.Errorf("%s: status %d, answer %s; want %d and %s", s.request, status, answer, s.status, s.text)
		}
	}
}

func TestRollouts(t *testing.T) {
	t.Parallel()
	m := start(t, nil)
	lease, err := m.client.Grant(t.Context(), 3600)
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"web-1", "web-2"} {
		status := slots.Status{ID: "id-" + name, Hostname: name, State: "idle", Rollouts: &slots.Consent{Reboot: true, WithoutUsers: true}}
		if err := m.web.Report(t.Context(), lease.ID, status); err != nil {
			t.Fatal(err)
		}
	}
	m.do(t,
		step{`rollout/start`, http.StatusBadRequest, "group is missing"},
		step{`rollout/start {"group":"web","machines":[]}`, http.StatusBadRequest, "machines is empty"},
		step{`rollout/start {"group":"web","restart":null}`, http.StatusBadRequest, "restart is empty"},
		step{`rollout/start {"group":"web","at":"2020-01-01T02:00:00Z"}`, http.StatusBadRequest, "is not after"},
		step{`rollout/start {"group":"web","at":"2am"}`, http.StatusBadRequest, "needs a time zone"},
		step{`rollout/start {"group":"web","at":"2am UTC","expires":"6am"}`, http.StatusBadRequest, "needs a time zone"},
		step{`rollout/start {"group":"web","expires":"soon"}`, http.StatusBadRequest, "expires"},
		step{`rollout/start {"group":"web","machines":["web-9"]}`, http.StatusNotFound, "web-9"},
		step{`GET rollout/start?group=web`, http.StatusMethodNotAllowed, "POST"},
		step{`rollout/start {"group":"web","restart":"nginx","dry_run":true}`, http.StatusOK, "add nginx.service to rollouts.restart"},
		step{`GET rollout/list`, http.StatusOK, "[]"},
		step{`GET rollout/wait?id=1234567890`, http.StatusNotFound, "there is no rollout"},
	)
	id := get[report.Report](t, m, `rollout/start {"group":"web","reason":"a new kernel","expires":"14d"}`).ID
	m.do(t,
		step{`rollout/start {"group":"web"}`, http.StatusBadRequest, "is not over"},
		step{`rollout/cancel {"dry_run":true}`, http.StatusOK, `"canceled"`},
		step{`GET rollout/status?id=` + id, http.StatusOK, `"state":"running"`},
		step{`rollout/pause {"group":"web","reason":"why"}`, http.StatusOK, `"by":"127.0.0.1"`},
		step{`GET rollout/list?group=web`, http.StatusOK, `"state":"paused"`},
		step{`GET plan?group=web`, http.StatusOK, `"binds":{"code":"rollout-paused"`},
		step{`pause {"group":"default","reason":"why"}`, http.StatusOK, `"unaffected":{"groups":["web"]}`},
		step{`rollout/resume`, http.StatusOK, id},
		step{`rollout/skip`, http.StatusBadRequest, "machines is missing"},
		step{`rollout/skip {"machines":["web-2"]}`, http.StatusOK, `["web-2"]`},
		step{`rollout/status`, http.StatusOK, "0 of 2 done, 1 skipped, 1 waiting"},
		step{`rollout/retry`, http.StatusBadRequest, "has failed"},
		step{`rollout/retry {"machines":["web-2"]}`, http.StatusOK, `["web-2"]`},
		step{`rollout/cancel`, http.StatusOK, id},
		step{`rollout/wait`, http.StatusOK, `"state":"canceled","summary":"0 of 2 done, 2 not begun"`},
	)
}

// TestNeededAndUpdate checks the fields that the console reads and sends for these rollouts.
func TestNeededAndUpdate(t *testing.T) {
	t.Parallel()
	m := start(t, nil)
	put := func(key, value string) {
		t.Helper()
		if _, err := m.client.Put(t.Context(), key, value); err != nil {
			t.Fatal(err)
		}
	}
	put("locksmith/slots/cluster/rollouts-only/web", `{"rollouts_only":true}`)
	lease, err := m.client.Grant(t.Context(), 3600)
	if err != nil {
		t.Fatal(err)
	}
	why := reason.List{{Code: reason.AwaitsRollout, Subject: "web"}}
	for _, s := range []slots.Status{
		{ID: "web-1", State: "blocked", Wanted: "a new kernel", WantedSince: time.Date(2026, 3, 1, 2, 0, 0, 0, time.UTC), Reasons: why, Blocked: why.Sentences()},
		{ID: "web-2", State: "idle"},
	} {
		s.Rollouts = &slots.Consent{Reboot: true, Update: "up.service", KnowsUpdates: true, WithoutUsers: true}
		if err := m.web.Report(t.Context(), lease.ID, s); err != nil {
			t.Fatal(err)
		}
	}
	m.do(t,
		step{`GET plan?group=web`, http.StatusOK, `"rollouts_only":true`},
		step{`GET plan?group=web`, http.StatusOK, `"wanted_since":"2026-03-01T02:00:00Z"`},
		step{`GET plan?group=web`, http.StatusOK, `"code":"awaits-rollout"`},
		step{`rollout/start {"group":"web","needed":true,"dry_run":true}`, http.StatusOK, `"left_out":[{"why":"it needs no reboot","machines":["web-2"]}]`},
		step{`rollout/start {"group":"web","needed":true,"machines":["web-2"]}`, http.StatusOK, `"state":"done","summary":"no machine needs a reboot"`},
		step{`rollout/start {"group":"web","needed":true,"update":true}`, http.StatusBadRequest, "needed: "},
		step{`rollout/start {"group":"web","update":true,"restart":"nginx"}`, http.StatusBadRequest, "update: "},
		step{`rollout/start {"group":"web","update":"yes"}`, http.StatusBadRequest, "update"},
		step{`GET rollout/list`, http.StatusOK, "[]"},
	)
	id := get[report.Report](t, m, `rollout/start {"group":"web","update":true,"needed":false}`).ID
	const update = `"update":{"unit":"up.service","result":"succeeded","rebooted":false,` +
		`"packages":{"count":2,"first":["curl 8","nginx 1"]},"untried":{"count":1,"first":["nginx 1"]}}`
	put("locksmith/rollouts/"+id+"/progress/web-2/", `{"attempt":1,"state":"updating","updating":"2026-03-01T02:00:00Z",`+update+`}`)
	m.do(t,
		step{`GET rollout/list`, http.StatusOK, `"update":true`},
		step{`GET plan?group=web`, http.StatusOK, `"action":"update"`},
		step{`GET rollout/status`, http.StatusOK, `{"step":"updating","at":"2026-03-01T02:00:00Z"}`},
		step{`GET rollout/status`, http.StatusOK, update},
	)
}

// TestRolloutWithoutUsers checks that machines are said to refuse only on a member that serves strangers.
func TestRolloutWithoutUsers(t *testing.T) {
	t.Parallel()
	for protected, want := range map[bool]report.State{false: report.Stuck, true: report.Running} {
		m := start(t, func(cfg *coordd.Config) {
			cfg.OpenReboots = func(r coordd.Reboots) http.Handler {
				r.Protected = protected
				return webapi.New(webapi.Config(r))
			}
		})
		if _, err := m.client.Put(t.Context(), "locksmith/agents/web/1", `{"id":"1","rollouts":{"reboot":true}}`); err != nil {
			t.Fatal(err)
		}
		if r := get[report.Report](t, m, `rollout/start {"group":"web","dry_run":true}`); r.State != want {
			t.Errorf("protected %t: the rollout would be %s, with %v; want %s", protected, r.State, r.Problems, want)
		}
	}
}
