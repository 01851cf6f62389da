package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/coordd/coordd/cmd/local"
	"github.com/coordd/coordd/e2e/machines"
)

// downTime is the time between the end of a machine and its next boot.
const downTime = 2 * time.Second

// settings turn off the checks that these machines cannot pass: they have no systemd and no users, and
// share their addresses with the store.
const settings = `machine: {store_member: none}
blockers: {inhibitors: false, users: {block: false}}
health: {boot_complete: false, stable_for: 0s}
`

// runMachine boots a machine again and again until ctx ends, and returns when it was down. For its agent, a
// machine is a boot ID and a file that requests a reboot.
func (d *demo) runMachine(ctx context.Context, id string) (down []machines.Outage, err error) {
	in := func(name string) string { return filepath.Join(d.dir, id, name) }
	agent := &local.Server{Name: id, Program: d.agent, LogFile: filepath.Join(d.dir, id+".log"), Flags: []string{
		"--endpoints=" + strings.Join(d.store.Endpoints(), ","), "--machine-id=" + id, "--reason=a new kernel",
		"--boot-id-file=" + in("boot-id"), "--sentinel-file=" + in("reboot-required"), "--poll=500ms",
		"--reboot-command=true", // the agent ends after it, and the machine counts as down
		"--config=" + in("locksmithd.yaml"),
	}}
	defer agent.Kill()
	err = errors.Join(os.Mkdir(in(""), 0o700), os.WriteFile(in("reboot-required"), nil, 0o600), os.WriteFile(in("locksmithd.yaml"), []byte(settings), 0o600))
	for boot := 1; err == nil; boot++ {
		if err := cmp.Or(os.WriteFile(in("boot-id"), fmt.Appendf(nil, "%s-boot-%d\n", id, boot), 0o600), agent.Start()); err != nil {
			return nil, err
		}
		select {
		case <-ctx.Done():
			return down, nil
		case <-agent.Exited():
		}
		if code := agent.ExitCode(); code != 0 {
			return nil, fmt.Errorf("the agent of %s ended with exit code %d", id, code)
		}
		outage := machines.Outage{Machine: id, From: time.Now()}
		if err := os.Remove(in("reboot-required")); err != nil {
			return nil, fmt.Errorf("%s rebooted a second time: %w", id, err)
		}
		time.Sleep(downTime)
		outage.To = time.Now()
		down = append(down, outage)
	}
	return nil, err
}
