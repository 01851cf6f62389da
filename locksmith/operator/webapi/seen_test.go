package webapi_test

import (
	"fmt"
	"net/http"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/locksmith/operator"
	"github.com/coordd/coordd/locksmith/operator/report"
	"github.com/coordd/coordd/locksmith/slots"
)

// since returns a request for the pause or the hold that began at a time.
func since(route, fields string, began time.Time) string {
	return fmt.Sprintf(`%s {%s,"since":%q}`, route, fields, began.Format(time.RFC3339Nano))
}

func TestResumeEndsOnlyThePauseThatWasSeen(t *testing.T) {
	t.Parallel()
	m := start(t, nil)
	for _, scope := range []string{`"group":"web"`, `"cluster":true`} {
		pause := func(reason string) operator.Paused {
			return get[operator.Paused](t, m, fmt.Sprintf(`pause {%s,"reason":%q}`, scope, reason))
		}

		first := pause("a storm")
		m.do(t,
			step{since("resume", scope, first.Since), http.StatusOK, "a storm"},
			step{since("resume", scope, first.Since), http.StatusConflict, "already ended"})

		second := pause("a storm") // the same text does not make it the same pause
		m.do(t, step{since("resume", scope, first.Since), http.StatusConflict, "there is a newer pause, by 127.0.0.1: a storm"})

		joined := pause("a flood")
		if joined.Reason != "a flood; also paused by 127.0.0.1: a storm" || len(joined.Warnings) == 0 {
			t.Errorf("a second pause is %+v, want both reasons and a warning", joined)
		}
		m.do(t,
			step{since("resume", scope+`,"force":true`, second.Since), http.StatusConflict, "there is a newer pause"},
			step{since("resume", scope, joined.Since), http.StatusConflict, joined.Reason},
			step{since("resume", scope+`,"force":true`, joined.Since), http.StatusOK, joined.Reason})
	}
}

func TestChangesOfAGroupApplyOnlyToWhatWasSeen(t *testing.T) {
	t.Parallel()
	m := start(t, nil)
	fence := m.fill(t)

	const machine = `"group":"web","machine":"web-2"`
	first := get[operator.Held](t, m, `hold {`+machine+`,"for":"1d","reason":"a backup"}`)
	m.do(t,
		step{`hold {` + machine + `,"for":"1h","reason":"r","keep_longer":true}`, http.StatusConflict, "already has a longer hold"},
		step{`hold {` + machine + `,"for":"7d","reason":"a migration","keep_longer":true}`, http.StatusOK, "a backup"},
		step{since("unhold", machine, first.Since), http.StatusConflict, "a migration"})
	last := get[operator.Held](t, m, `hold {`+machine+`,"for":"8d","reason":"r"}`)
	m.do(t,
		step{since("unhold", machine, last.Since), http.StatusOK, ""},
		step{since("unhold", machine, last.Since), http.StatusConflict, "already ended"})

	m.do(t,
		step{`set-max {"group":"web","max":3,"old_max":1}`, http.StatusOK, ""},
		step{`set-max {"group":"web","max":3,"old_max":1}`, http.StatusOK, ""},
		step{`set-max {"group":"web","max":0,"old_max":1}`, http.StatusOK, `"old_max":3`},
		step{`set-max {"group":"web","max":2,"old_max":1}`, http.StatusConflict, "from 1 to 0"})

	unlock := fmt.Sprintf(`unlock {"group":"web","machine":"id-1","reason":"r","fence":%d}`, fence)
	m.do(t, step{unlock, http.StatusOK, ""}, step{unlock, http.StatusNotFound, "no longer has this slot"})
}

func TestChangesOfARolloutApplyOnlyToWhatWasSeen(t *testing.T) {
	t.Parallel()
	m := start(t, nil)
	lease, err := m.client.Grant(t.Context(), 3600)
	testenv.Must(t, err)
	add := func(name string) {
		status := slots.Status{ID: name, Hostname: name, State: "idle", Rollouts: &slots.Consent{Reboot: true, WithoutUsers: true}}
		testenv.Must(t, m.web.Report(t.Context(), lease.ID, status))
	}
	preview := func() (start string) {
		return fmt.Sprintf(`rollout/start {"group":"web","selection":%q}`, get[report.Report](t, m, `rollout/start {"group":"web","dry_run":true}`).Selection)
	}

	add("web-1")
	outdated := preview()
	add("web-2")
	m.do(t, step{outdated, http.StatusBadRequest, "changed since the preview"})
	id := get[report.Report](t, m, preview()).ID

	const group = `"group":"web"`
	first := get[operator.Stopped](t, m, `rollout/pause {"reason":"a storm"}`)
	joined := get[operator.Stopped](t, m, `rollout/pause {"reason":"a flood"}`)
	if joined.Paused.Reason != "a flood; also paused by 127.0.0.1: a storm" || len(joined.Warnings) != len(first.Warnings)+1 {
		t.Errorf("a second pause is %+v, want both reasons and a warning", joined)
	}
	m.do(t,
		step{since("rollout/resume", group, first.Paused.At), http.StatusConflict, "a flood"},
		step{since("rollout/resume", group, joined.Paused.At), http.StatusConflict, `{"code":6,`}, // the console then asks again
		step{`rollout/resume`, http.StatusConflict, joined.Paused.Reason},
		step{since("rollout/resume", group+`,"force":true`, joined.Paused.At), http.StatusOK, id})
}
