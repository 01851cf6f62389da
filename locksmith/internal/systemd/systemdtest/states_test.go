package systemdtest

import (
	"encoding/json"
	"os"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/locksmith/internal/systemd"
)

func TestFakeSaysWhatSystemdSays(t *testing.T) {
	after := func(change func(*Unit)) systemd.Unit {
		u := new(Manager).Add("app.service")
		change(u)
		return u.Unit
	}
	fakes := map[string]systemd.Unit{ // by the situations of package systemd's tests
		"runs":          after(func(*Unit) {}),
		"exit-0":        after((*Unit).Stop),
		"exit-1":        after((*Unit).Fail),
		"was-restarted": after(func(u *Unit) { u.Restart(Signal, time.Time{}) }),
		"worker":        after(func(u *Unit) { u.AwaitRestart(Success) }),
		"time-limit":    after(func(u *Unit) { u.AwaitRestart(Timeout) }),
		"crash":         Service(AwaitingRestart, ""),
		"socket-fails":  Service(Failed, ""),
		"never-ready":   Service(Starting, ""),
		"reloads":       Service(Reloading, ""),
		"stops-slowly":  Service(Stopping, ""),
		"oneshot":       Service(Exited, ""),
	}

	for _, version := range []string{"247", "252", "257"} {
		text, err := os.ReadFile("../testdata/systemd-" + version + ".json")
		testenv.Must(t, err)
		var recorded map[string]struct{ Load, Active, Sub, Result string }
		testenv.Must(t, json.Unmarshal(text, &recorded))

		for name, fake := range fakes {
			r := recorded[name]
			if fake.Load != systemd.NewLoad(r.Load) || fake.Activity != systemd.NewActivity(r.Active, r.Sub) || fake.Result != systemd.NewResult(r.Result) {
				t.Errorf("%s: the fake is %s, %s, but systemd %s says %+v", name, fake.Load, &fake, version, r)
			}
		}
	}
}
