package leader

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/must"
	"github.com/coordd/coordd/locksmith/internal/service/servicetest"
	"github.com/coordd/coordd/locksmith/internal/service/unit"
	"github.com/coordd/coordd/locksmith/internal/systemd"
	"github.com/coordd/coordd/locksmith/internal/systemd/systemdtest"
)

// holderState is a systemd in which lock-leader@ has a fixed state.
type holderState struct {
	*servicetest.Systemd
	holder systemd.Unit
}

func (s holderState) Unit(ctx context.Context, name string) (systemd.Unit, error) {
	if strings.HasPrefix(name, unit.LeaderTemplate+"@") {
		return s.holder, nil
	}
	return s.Systemd.Unit(ctx, name)
}

func TestOnlyAMachineThatHasLeftIsUngated(t *testing.T) {
	const leave = "run: systemctl disable --now lock-leader@app"
	boot := []string{"multi-user.target"}
	for name, c := range map[string]struct {
		holder  systemd.Unit
		refusal string
	}{
		"disabled":            {holder: systemd.Unit{Activity: systemdtest.Inactive}},
		"disabled and failed": {holder: systemd.Unit{Activity: systemdtest.Failed}},
		"only started":        {systemd.Unit{Activity: systemdtest.Running}, leave},
		"stopping":            {systemd.Unit{Activity: systemdtest.Stopping}, leave},
		"about to start":      {systemd.Unit{Activity: systemdtest.Inactive, HasJob: true}, leave},
		"only stopped":        {systemd.Unit{Activity: systemdtest.Inactive, IsEnabled: true}, leave},
		"wanted":              {systemd.Unit{Activity: systemdtest.Inactive, WantedBy: boot}, leave},
		"masked":              {systemd.Unit{Activity: systemdtest.Inactive, Load: systemdtest.Masked, WantedBy: boot}, "unmask"},
	} {
		t.Run(name, func(t *testing.T) {
			inFleet(t, func(f *fleet) {
				h := f.NewHost()
				u := h.Holder.Unit
				u.Systemd = holderState{h.Systemd, c.holder}
				must.Succeed(u.Mark())

				for range 2 { // it can be repeated
					_, err := u.Ungate(f.Context())
					wantsRefusal := c.refusal != ""
					if (err != nil) != wantsRefusal || u.IsMarked() != wantsRefusal {
						f.Fatalf("Ungate returns %v, and the mark exists: %t", err, u.IsMarked())
					}
					if wantsRefusal && !strings.Contains(err.Error(), c.refusal) {
						f.Errorf("the error is %q, want %q", err, c.refusal)
					}
				}
			})
		})
	}
}

func TestUnfitServiceGetsNoMark(t *testing.T) {
	inFleet(t, func(f *fleet) {
		h := f.NewHost()
		h.Service.ID = "real-name.service"

		c := &Candidate{Holder: h.Holder}
		if err := c.Run(f.Context()); err == nil || c.IsMarked() {
			f.Errorf("for an alias, Run returns %v, and the mark exists: %t", err, c.IsMarked())
		}
	})
}

// TestMarkOutlastsTheHolder runs in real time, because the holder listens on a socket.
func TestMarkOutlastsTheHolder(t *testing.T) {
	for name, isWritable := range map[string]bool{"writable": true, "locked": false} {
		t.Run(name, func(t *testing.T) {
			h := servicetest.NewFleet(t).NewHost()
			h.IsDisabled = true
			c := &Candidate{Holder: h.Holder, Deadline: time.Minute}
			if !isWritable {
				must.Succeed(os.WriteFile(c.MarkDir, nil, 0o600))
			}

			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			var running sync.WaitGroup
			running.Go(func() { _ = c.Run(ctx) }) // after an error, the service does not run
			if !unit.Poll(ctx, h.IsActive) {
				t.Fatal("the service does not run")
			}
			if c.IsMarked() != isWritable || h.HasReported("loses its gate") == isWritable {
				t.Errorf("the mark exists: %t, and the holder has warned: %t", c.IsMarked(), h.HasReported("loses its gate"))
			}

			if !isWritable {
				must.Succeed(os.Remove(c.MarkDir))
			}
			cancel()
			running.Wait()
			if _, err := os.Stat(filepath.Join(c.MarkDir, "app.service")); err != nil || !h.HasReported("service ungate app") {
				t.Errorf("afterwards the mark has the error %v, and the reports are %q", err, h.Reports)
			}
		})
	}
}
