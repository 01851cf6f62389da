package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/fatih/color"

	"github.com/coordd/coordd/coordd/local"
	"github.com/coordd/coordd/e2e/internal/experiment"
	"github.com/coordd/coordd/e2e/internal/machines"
)

// downTime is the time between the end of a machine and its next boot.
const downTime = 2 * time.Second

// settings turn off the checks that these machines cannot pass: they have no systemd and no users, and
// share their addresses with the store.
const settings = `machine: {hostname: %s, stage: %d, store_member: none}
blockers: {inhibitors: false, users: {block: false}}
health: {boot_complete: false, stable_for: 1s}
hooks: {before: [[sleep, "0.5"]]}
rollouts: {reboot: true, without_users: true}
`

// runMachine boots a machine again and again until t ends, and returns when it was down. For its agent, a
// machine is a boot ID and a state directory.
func (d *demo) runMachine(t *experiment.T, id string) (down []machines.Outage) {
	in := func(name string) string { return filepath.Join(d.dir, id, name) }
	stage := 1
	if id == canary {
		stage = 0
	}
	agent := &local.Server{Name: id, Program: "env", LogFile: filepath.Join(d.dir, id+".log"), Flags: []string{
		"STATE_DIRECTORY=" + in(""), "RUNTIME_DIRECTORY=" + in(""), "DBUS_SYSTEM_BUS_ADDRESS=unix:path=" + in("no-bus"), "bin/locksmithd",
		"--endpoints=" + strings.Join(d.store.Endpoints(), ","), "--machine-id=" + id,
		"--boot-id-file=" + in("boot-id"), "--sentinel-file=" + in("reboot-required"), "--poll=500ms",
		"--reboot-command=true", // the agent ends after it, and the machine counts as down
		"--config=" + in("locksmithd.yaml"),
	}}
	defer agent.Kill()
	write := func(name, text string) { t.Check(os.WriteFile(in(name), []byte(text), 0o600)) }
	t.Check(os.Mkdir(in(""), 0o700))
	write("locksmithd.yaml", fmt.Sprintf(settings, id, stage))
	for boot := 1; ; boot++ {
		write("boot-id", fmt.Sprintf("%s-boot-%d\n", id, boot))
		t.Check(agent.Start())
		select {
		case <-t.Done():
			return down
		case <-agent.Exited():
		}
		if code := agent.ExitCode(); code != 0 {
			t.Fatalf("the agent of %s ended with exit code %d", id, code)
		}
		from := time.Now()
		if id == lostMachine {
			d.line(color.FgCyan, id, "%s", alarming.Sprint("will not come back"))
			close(d.machineLost)
			return append(down, machines.Outage{Machine: id, From: from})
		}
		time.Sleep(downTime)
		down = append(down, machines.Outage{Machine: id, From: from, To: time.Now()})
	}
}
