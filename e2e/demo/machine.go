package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/coordd/coordd/coordd/local"
	"github.com/coordd/coordd/e2e/internal/experiment"
	"github.com/coordd/coordd/e2e/internal/machines"
)

// downTime is the time between the end of a machine and its next boot.
const downTime = 2 * time.Second

// settings turn off the checks that these machines cannot pass: they have no systemd and no users, and
// share their addresses with the store.
const settings = `machine: {store_member: none}
blockers: {inhibitors: false, users: {block: false}}
health: {boot_complete: false, stable_for: 0s}
`

// runMachine boots a machine again and again until t ends, and returns when it was down. For its agent, a
// machine is a boot ID and a file that requests a reboot.
func (d *demo) runMachine(t *experiment.T, id string) (down []machines.Outage) {
	in := func(name string) string { return filepath.Join(d.dir, id, name) }
	agent := &local.Server{Name: id, Program: "bin/locksmithd", LogFile: filepath.Join(d.dir, id+".log"), Flags: []string{
		"--endpoints=" + strings.Join(d.store.Endpoints(), ","), "--machine-id=" + id, "--reason=a new kernel",
		"--boot-id-file=" + in("boot-id"), "--sentinel-file=" + in("reboot-required"), "--poll=500ms",
		"--reboot-command=true", // the agent ends after it, and the machine counts as down
		"--config=" + in("locksmithd.yaml"),
	}}
	defer agent.Kill()
	write := func(name, text string) { t.Check(os.WriteFile(in(name), []byte(text), 0o600)) }
	t.Check(os.Mkdir(in(""), 0o700))
	write("reboot-required", "")
	write("locksmithd.yaml", settings)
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
		experiment.Step(id+" rebooted a second time", os.Remove(in("reboot-required")))
		time.Sleep(downTime)
		down = append(down, machines.Outage{Machine: id, From: from, To: time.Now()})
	}
}
