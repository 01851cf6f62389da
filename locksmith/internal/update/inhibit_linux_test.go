package update

import (
	"errors"
	"io"
	"os"
	"testing"
	"time"

	"github.com/godbus/dbus/v5"
	"golang.org/x/sys/unix"

	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/locksmith/internal/host/bus/bustest"
	"github.com/coordd/coordd/locksmith/internal/systemd/systemdtest"
)

// inhibitor is a logind that hands out the writing end of a pipe, as the real one does.
type inhibitor struct{ fd dbus.UnixFD }

func (i inhibitor) Inhibit(what, _, _, mode string) (dbus.UnixFD, *dbus.Error) {
	if what != "shutdown" || mode != "block" {
		return 0, dbus.MakeFailedError(errors.New("this lock would not block a shutdown"))
	}
	return i.fd, nil
}

func TestRunBlocksShutdowns(t *testing.T) {
	b := bustest.Start(t)
	r, w, err := os.Pipe()
	testenv.Must(t, err)
	defer r.Close()
	isReleased := func(wait time.Duration) bool {
		for {
			n, err := unix.Poll([]unix.PollFd{{Fd: int32(r.Fd())}}, int(wait.Milliseconds()))
			if !errors.Is(err, unix.EINTR) {
				return n > 0
			}
		}
	}
	b.Serve("org.freedesktop.login1", "/org/freedesktop/login1", "org.freedesktop.login1.Manager", inhibitor{dbus.UnixFD(w.Fd())})
	systemd := &systemdtest.Manager{}
	update := systemd.Add(name)
	update.OneShot = true
	update.Stop()
	update.OnStart = func() {
		update.Invocation = "1"
		update.Stop()
		if w.Close(); isReleased(0) {
			t.Error("nothing blocks a shutdown during the update")
		}
	}
	testenv.Must(t, Unit{Name: name, Dir: t.TempDir(), Systemd: systemd}.Run(t.Context(), io.Discard))
	if !isReleased(time.Minute) {
		t.Error("the lock outlasts the update")
	}
}
