package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"time"

	"github.com/fatih/color"

	"github.com/coordd/coordd/e2e/internal/experiment"
	"github.com/coordd/coordd/e2e/internal/machines"
	"github.com/coordd/coordd/e2e/must"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/recipes/retry"
)

const (
	soak      = 3 * time.Second
	exitStuck = 4 // of locksmithctl rollout
)

// rollOut does what an operator does: it starts a rollout, follows the advice when that is stuck, and waits for the end.
func (d *demo) rollOut(t *experiment.T, group *slots.Group) claim {
	c := claim{what: "the rollout was stuck at " + lostMachine + ", and done after the command that it had suggested"}
	d.awaitAgents(t, group)
	d.locksmithctl(t, "policy", "--soak", soak.String())
	d.locksmithctl(t, "rollout", "start", "--reason", "a new kernel", "--stuck-after", "8s")

	// Advice is for the state in which it was given. On a busy computer, the rollout can be stuck before the machine is lost.
	d.awaitSilence(t, group)
	out, code := d.locksmithctl(t, "rollout", "wait")
	giveUp := slots.GiveUpCommand(slots.DefaultGroup, lostMachine)
	if code != exitStuck || !strings.Contains(out, giveUp) {
		t.Fatalf("the rollout has the exit code %d, and does not suggest %q", code, giveUp)
	}
	if d.pause {
		d.line(color.Bold, "console", "look at %s/console/#/rollouts/ and press Enter", d.spare.ClientURL)
		awaitEnter(t)
	}

	d.locksmithctl(t, strings.Fields(giveUp)[1:]...)
	for code == exitStuck {
		_, code = d.locksmithctl(t, "rollout", "wait")
	}
	if code != 0 {
		c.wrong = []string{fmt.Sprintf("it has ended with exit code %d", code)}
	}
	return c
}

func (d *demo) awaitAgents(t *experiment.T, group *slots.Group) {
	for {
		if g := must.Get(group.Snapshot(t)).Groups[group.Name()]; g != nil && len(g.Agents) == machineCount {
			return
		}
		if !retry.Sleep(t, 100*time.Millisecond) {
			experiment.Step("the agents have not started", context.Cause(t))
		}
	}
}

// awaitSilence returns when the lost machine is down, and its status has expired. Until then, nobody may forget the machine.
func (d *demo) awaitSilence(t *experiment.T, group *slots.Group) {
	select {
	case <-d.machineLost:
	case <-t.Done():
		experiment.Step(lostMachine+" has not gone down", context.Cause(t))
	}

	d.line(color.FgGreen, "you", "wait up to a minute, until the store has noticed that %s is gone", lostMachine)
	for {
		_, isAlive, err := group.StatusOf(t, lostMachine)
		t.Check(err)
		if !isAlive {
			return
		}
		if !retry.Sleep(t, time.Second) {
			experiment.Step("the status of "+lostMachine+" has not expired", context.Cause(t))
		}
	}
}

// awaitEnter returns after a line of input, or when t ends.
func awaitEnter(t *experiment.T) {
	entered := make(chan struct{})
	go func() {
		defer close(entered)
		bufio.NewScanner(os.Stdin).Scan()
	}()
	select {
	case <-entered:
	case <-t.Done():
	}
}

// locksmithctl shows a command and its output. Only a rollout's state may make it end with a code other than 0.
func (d *demo) locksmithctl(t *experiment.T, args ...string) (stdout string, code int) {
	typed := slices.Clone(args)
	for i, arg := range typed {
		if strings.Contains(arg, " ") {
			typed[i] = "'" + arg + "'"
		}
	}
	d.line(color.FgGreen, "you", "%s", color.New(color.Bold).Sprint("locksmithctl ", strings.Join(typed, " ")))
	cmd := exec.CommandContext(t, "bin/locksmithctl", args...)
	cmd.Env = []string{ // without the agent of this computer, if it has one
		"RUNTIME_DIRECTORY=" + d.dir, "LOCKSMITHCTL_ENDPOINT=" + strings.Join(d.store.Endpoints(), ","),
		"LOCKSMITHCTL_GROUP=" + slots.DefaultGroup, "LOCKSMITHCTL_PREFIX=" + slots.DefaultPrefix, "LOCKSMITHCTL_TIMEOUT=30s",
	}
	out, err := cmd.Output()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok && exit.ExitCode() < 3 {
		t.Fatalf("locksmithctl: %v: %s", err, exit.Stderr)
	} else if !ok {
		t.Check(err)
	}
	if args[0] == "policy" { // it lists all settings
		out = nil
	}
	for line := range strings.Lines(string(out)) {
		fmt.Printf("%18s%s", "", line)
	}
	if code = cmd.ProcessState.ExitCode(); code != 0 {
		fmt.Printf("%18s(exit code %d)\n", "", code)
	}
	return string(out), code
}

// checkCanary checks that the other machines have waited for the canary and for the soak time.
func checkCanary(down [machineCount][]machines.Outage) claim {
	c := claim{what: fmt.Sprintf("the others began %v or more after the canary was back", soak)}
	all := slices.Concat(down[:]...)
	first := slices.IndexFunc(all, func(o machines.Outage) bool { return o.Machine == canary })
	for _, o := range all {
		if o.Machine != canary && (first < 0 || o.From.Before(all[first].To.Add(soak))) {
			c.wrong = append(c.wrong, o.Machine+" did not wait")
		}
	}
	return c
}
