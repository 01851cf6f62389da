package systemd

import (
	"encoding/json"
	"flag"
	"os"
	"testing"

	"github.com/coordd/coordd/e2e/testenv"
)

var record = flag.Bool("record", false, "record the states of this machine's systemd in testdata; it needs root and a disposable machine")

// situation is how a service gets into a state.
type situation struct {
	name   string
	unit   string // the settings of its section [Service], and further sections
	script string // runs with the service's name in $0, and ends when the state is reached
	want   State
}

const (
	sleeps = "ExecStart=/bin/sleep infinity\n"
	exits0 = "ExecStart=/bin/sleep 0.2\n"
	exits1 = "ExecStart=/bin/sh -c 'sleep 0.2; exit 1'\n"
	again  = "Restart=always\nRestartSec=1h\n"
	wanted = "[Install]\nWantedBy=multi-user.target\n"

	start     = "systemctl start $0"
	runToEnd  = "systemctl start $0; sleep 2"
	enable    = "systemctl enable $0; "
	addSocket = `printf '[Socket]\nListenStream=/run/%s.sock\n' $0 >/etc/systemd/system/$0.socket; systemctl start $0.socket; `
)

var situations = []situation{
	{"runs", sleeps, start, Running},
	{"reloads", sleeps + "ExecReload=/bin/sleep infinity\n", start + "; systemctl reload --no-block $0; sleep 1", Running},
	{"was-restarted", sleeps + "Restart=always\n", start + "; systemctl kill -s KILL $0; sleep 2", Running},
	{"forked", "Type=forking\nGuessMainPID=no\nRemainAfterExit=yes\nExecStart=/bin/sh -c 'sleep infinity &'\n", start, Running},
	{"never-ready", "Type=notify\n" + sleeps, "systemctl start --no-block $0; sleep 1", Starting},
	{"queued", sleeps + "[Unit]\nAfter=never-ready.service\n", "systemctl start --no-block $0", Starting},
	{"stops-slowly", sleeps + "ExecStop=/bin/sleep 20\n", start + "; systemctl stop --no-block $0; sleep 1", Stopping},
	{"worker", exits0 + again, runToEnd, Pausing},
	{"time-limit", sleeps + again + "RuntimeMaxSec=1\n", runToEnd + "; sleep 1", Pausing},
	{"crash", exits1 + again, runToEnd, Crashed},
	{"start-timeout", "Type=notify\nTimeoutStartSec=1\n" + sleeps + again, "systemctl start --no-block $0; sleep 3", Crashed},
	{"exit-1", exits1, runToEnd, Failed},
	{"start-limit", exits0 + "Restart=always\n", runToEnd + "; sleep 3", Failed},
	{"exit-143", `ExecStart=/bin/sh -c 'trap "exit 143" TERM; sleep infinity & wait'` + "\n", runToEnd + "; systemctl stop $0", Failed},
	{"socket-fails", exits1, addSocket + runToEnd, Failed},
	{"exit-0", exits0 + wanted, enable + runToEnd, Stopped},
	{"exit-0-on-failure", exits0 + "Restart=on-failure\n" + wanted, enable + runToEnd, Stopped},
	{"stopped-with-other", sleeps + again + "[Unit]\nRequires=runs.service\n" + wanted, enable + start + "; systemctl stop runs; sleep 1", Stopped},
	{"dependency-fails", sleeps + again + needsBroken + wanted, enable + "! " + start, Stopped},
	{"socket-dependency-fails", sleeps + needsBroken + wanted, addSocket + enable + "! " + start, Stopped},
	{"socket-exit-0", exits0 + wanted, addSocket + enable + runToEnd, Idle},
	{"socket-unused", sleeps, addSocket + "true", Idle},
	{"bus-exit-0", "Type=simple\nBusName=org.example.Idle\n" + exits0, runToEnd, Idle},
	{"unneeded", sleeps + "[Unit]\nStopWhenUnneeded=yes\n", runToEnd, Idle},
	{"forked-lost", "Type=forking\nGuessMainPID=no\nRemainAfterExit=yes\nExecStart=/bin/sh -c 'sleep 1 &'\n", runToEnd, Exited},
	{"oneshot", "Type=oneshot\nRemainAfterExit=yes\n" + exits0, start, Exited},
}

const needsBroken = "[Unit]\nRequires=broken.service\nAfter=broken.service\n"

func TestRecordedStates(t *testing.T) {
	if *record {
		recordStates(t)
		return
	}

	for _, version := range versions {
		recorded := readRecordings(t, version)
		for _, s := range situations {
			c := recorded[s.name]
			if c == nil {
				t.Errorf("%s is not recorded for systemd %s", s.name, version)
			} else if got := c.unit().State(); got != s.want {
				t.Errorf("with systemd %s, %s is %s, want %s; systemd says %s", version, s.name, got, s.want, c.unit())
			}
		}
	}
}

func TestEndsByItself(t *testing.T) {
	for _, version := range versions {
		recorded := readRecordings(t, version)
		for name, want := range map[string]bool{
			"exit-0": true, "exit-0-on-failure": true, "exit-1": true, "start-limit": true,
			"runs": false, "crash": false, "exit-143": false, "stopped-with-other": false, "dependency-fails": false,
		} {
			if got := recorded[name].unit().HasEndedByItself(); got != want {
				t.Errorf("with systemd %s, %s has ended by itself: %t, want %t", version, name, got, want)
			}
		}
	}
}

func TestStopIsKnownWithoutTheJournal(t *testing.T) {
	for _, version := range versions {
		recorded := readRecordings(t, version)
		for name, want := range map[string]bool{
			"exit-143": true, "stopped-with-other": true,
			"exit-0": false, "exit-1": false, "start-limit": false, "time-limit": false, "start-timeout": false,
		} {
			if got := recorded[name].unit().seemsStopped(); got != want {
				t.Errorf("with systemd %s, %s seems stopped: %t, want %t", version, name, got, want)
			}
		}
	}
}

func TestTimesProveNoStopOfANotifyingDaemon(t *testing.T) {
	unit := readRecordings(t, "252")["exit-143"].unit()
	unit.Type = "notify"
	if unit.seemsStopped() {
		t.Error("a daemon that may have sent STOPPING=1 before it failed seems stopped")
	}
}

func TestStopJobAfterACrashIsNoStop(t *testing.T) {
	for _, version := range versions {
		recorded := readRecordings(t, version)
		for name, want := range map[string]bool{"exit-1": true, "exit-0": true, "exit-143": false, "stopped-with-other": false} {
			if got := recorded[name].unit().hasDiedFirst(); got != want {
				t.Errorf("with systemd %s, %s has died first: %t, want %t", version, name, got, want)
			}
		}
	}
}

var versions = []string{"247", "252", "257"}

func readRecordings(t *testing.T, version string) (recorded map[string]*recording) {
	text, err := os.ReadFile(fileOf(version))
	testenv.Must(t, err)
	testenv.Must(t, json.Unmarshal(text, &recorded))
	return recorded
}

// recording is a unit in the files of testdata.
type recording struct {
	Unit
	Load, Active, Sub, Result string
}

func (r *recording) unit() *Unit {
	u := r.Unit
	u.Load, u.Activity, u.Result = Load{r.Load}, Activity{r.Active, r.Sub}, Result{r.Result}
	return &u
}

func fileOf(version string) string { return "testdata/systemd-" + version + ".json" }
