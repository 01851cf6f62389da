package agent

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/coordd/coordd/locksmith/fetch"
	"github.com/coordd/coordd/locksmith/trigger"
)

// DefaultStateDir is the state directory of locksmithd.service. Other programs look there for the machine's boots.
const DefaultStateDir = "/var/lib/locksmith"

// Files in the state directory.
const (
	lastRebootFile = "last-reboot" // a lastReboot
	claimFile      = "slot"        // see slots.Record.Claim
	machineFile    = "machine"     // a memory

	maxStateFile = 1 << 20 // bytes
)

// memory is what an agent knows about its machine from earlier agents. Without a state
// directory it lasts as long as the agent.
type memory struct {
	Boots   []string `json:"boots"`             // the last boot ids, in order
	Claims  []string `json:"claims,omitempty"`  // of the last slots, in order
	Drained string   `json:"drained,omitempty"` // the boot in which the programs before a reboot ran; "": those after it have run since
}

const (
	remembered = 100 // boots and claims; a restored store can be that many reboots old
	// unknownBoot is an earlier boot in which a program without a memory drained the machine.
	unknownBoot = "unknown"
)

// recallMachine reads the memory. isNew is true in the first agent of a boot. If the memory is
// damaged, the machine may be drained.
func (a *Agent) recallMachine() (isNew bool) {
	b, _, err := fetch.File(a.inStateDir(machineFile), maxStateFile)
	if err == nil {
		err = json.Unmarshal(b, &a.memory)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		a.config.Log.Warn("cannot read the state of this machine", "error", fmt.Errorf("agent: %s: %w", machineFile, err))
		a.memory = memory{Drained: unknownBoot}
	}
	if slices.Contains(a.memory.Boots, a.bootID) {
		return false
	}
	a.memory.Boots = lastOf(append(a.memory.Boots, a.bootID))
	a.saveMemory()
	return true
}

// Boots returns the last boot ids of the machine from the state directory of its agent, or nil.
func Boots(stateDir string) []string {
	m, _ := readMemory(stateDir) // a damaged one has no boot ids
	return m.Boots
}

// RememberBoot saves a boot id in the state directory, unless an agent has done so. After the next boot, the agent
// recognizes a slot by it, whatever the machine is called then.
func RememberBoot(stateDir, bootID string) error {
	m, err := readMemory(stateDir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) || slices.Contains(m.Boots, bootID) {
		return err
	}
	m.Boots = lastOf(append(m.Boots, bootID))
	b, err := json.Marshal(m)
	if err == nil {
		err = os.MkdirAll(stateDir, 0o700)
	}
	if err != nil {
		return err
	}
	return writeDurably(filepath.Join(stateDir, machineFile), string(b)+"\n")
}

func readMemory(stateDir string) (m memory, err error) {
	b, _, err := fetch.File(filepath.Join(stateDir, machineFile), maxStateFile)
	if err == nil {
		err = json.Unmarshal(b, &m)
	}
	return m, err
}

func lastOf(all []string) []string { return all[max(0, len(all)-remembered):] }

// saveMemory saves durably what a crash must not undo. After an error the agent continues:
// then the next agent only knows what the store says.
func (a *Agent) saveMemory() {
	if a.config.StateDir == "" {
		return
	}
	b, err := json.Marshal(a.memory)
	if err == nil {
		err = writeDurably(a.inStateDir(machineFile), string(b)+"\n")
	}
	if err != nil {
		a.config.Log.Warn("cannot save the state of this machine", "error", err)
	}
}

// isDrained reports whether programs before a reboot may have run, and those after it have
// not. Then those must run, whatever happens to the slot.
func (a *Agent) isDrained() bool { return a.memory.Drained != "" }

// setDrained records the boot in which the machine was drained, or with "" that it works again.
func (a *Agent) setDrained(boot string) {
	if a.memory.Drained != boot {
		a.memory.Drained = boot
		a.saveMemory()
	}
}

// lastReboot is what an agent tells the agent of the next boot. By then the record of the
// slot may be gone, and a machine that reboots without a slot has no record.
type lastReboot struct {
	BootID   string `json:"boot_id"`            // of the boot in which the reboot was requested
	Reason   string `json:"reason"`             // why, for people
	Requests string `json:"requests,omitempty"` // the reasons of the triggers; earlier releases do not write them
}

// inStateDir returns the path of a file. Without a state directory it is "", which names no file.
func (a *Agent) inStateDir(name string) string {
	if a.config.StateDir == "" {
		return ""
	}
	return filepath.Join(a.config.StateDir, name)
}

// remember saves why the machine reboots. The reboot continues after an error: then the
// agent may reboot the machine twice for the same request.
func (a *Agent) remember() {
	if a.config.StateDir == "" {
		return
	}
	b, err := json.Marshal(lastReboot{a.bootID, a.wanted, a.requests})
	if err == nil {
		err = os.WriteFile(a.inStateDir(lastRebootFile), b, 0o600)
	}
	if err != nil {
		a.config.Log.Warn("cannot save the reason of the reboot", "error", err)
	}
}

// recall reads why the last agent rebooted the machine, if it did.
func (a *Agent) recall() {
	b, went, err := fetch.File(a.inStateDir(lastRebootFile), maxStateFile)
	if errors.Is(err, fs.ErrNotExist) {
		return
	}
	var last lastReboot
	if err == nil {
		err = json.Unmarshal(b, &last)
	}
	if err != nil {
		a.config.Log.Warn("cannot read the reason of the last reboot", "error", fmt.Errorf("agent: %s: %w", lastRebootFile, err))
	} else if last.BootID != a.bootID {
		a.spent = a.spentFor(last.Reason, went)
		if last.Requests != "" {
			a.spent = spent{reasons: last.Requests, went: went}
		}
		if last.Requests == "" && !a.isDrained() { // an earlier release has drained the machine
			a.setDrained(last.BootID)
		}
	}
}

// forget removes the file that recall reads. So an agent that is restarted by hand may
// reboot for the same request again.
func (a *Agent) forget() {
	if err := os.Remove(a.inStateDir(lastRebootFile)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		a.config.Log.Warn("cannot delete the reason of the last reboot", "error", err)
	}
}

func (a *Agent) recallClaim() error {
	b, err := os.ReadFile(a.inStateDir(claimFile))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("agent: read the id of this machine's slot: %w", err)
	}
	a.claim = strings.TrimSpace(string(b))
	return nil
}

// newClaim saves a claim for the slot that the machine is about to request. The slot gets
// no claim if the claim cannot be saved, or would be lost at the next boot.
func (a *Agent) newClaim() {
	// A machine that boots over the network has /var in memory.
	if !strings.HasPrefix(a.config.StateDir, "/var/") || !isInMemory(a.config.StateDir) {
		a.keepClaim(rand.Text())
	}
}

// keepClaim saves the claim of a slot durably. The store must not have a claim that the
// machine can lose.
func (a *Agent) keepClaim(claim string) {
	if claim == "" || a.claim == claim || a.config.StateDir == "" {
		return
	}
	a.claim = claim
	if err := writeDurably(a.inStateDir(claimFile), claim+"\n"); err != nil {
		a.claim = ""
		a.config.Log.Warn("cannot save the id of this machine's slot", "error", err)
	}
}

// writeDurably replaces a file. After a crash it has the old content or the new one.
func writeDurably(name, content string) error {
	f, err := os.OpenFile(name+".new", os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	_, err = f.WriteString(content)
	if err := errors.Join(err, f.Sync(), f.Close()); err != nil {
		return err
	}
	if err := os.Rename(f.Name(), name); err != nil {
		return err
	}
	dir, err := os.Open(filepath.Dir(name)) // contains the name, so it needs a sync too
	if err != nil {
		return err
	}
	return errors.Join(dir.Sync(), dir.Close())
}

// spent are requests that the last reboot completed but that still exist, such as a
// sentinel file after a soft reboot. The machine does not reboot for them again.
type spent struct {
	reasons string    // joined by "; "
	all     bool      // the reasons are unknown: all requests that are still there
	went    time.Time // when the machine went down for them
	looked  time.Time // when the triggers were last checked during the verification
}

func (s *spent) isZero() bool { return s.reasons == "" && !s.all }

// spentFor returns the requests that a reboot completed from its reason for people. The
// setting reboot.reason says nothing about them.
func (a *Agent) spentFor(reason string, went time.Time) spent {
	return spent{reasons: reason, all: a.config.Reason != "" && reason == a.config.Reason, went: went}
}

// review forgets completed requests that have ended. If there is a new request, it forgets
// all of them. failed is the error of the triggers that did not answer.
func (a *Agent) review(ctx context.Context, requests []trigger.Request, failed error, now time.Time) {
	if a.spent.isZero() || len(requests) == 0 && failed != nil {
		return
	}
	// The time of the boot by the current clock. If no service manager knows it, the time
	// when the machine went down is close enough.
	booted := a.spent.went
	if uptime, err := a.config.Machine.Uptime(ctx); err == nil {
		booted = now.Add(-uptime)
	}
	isNew := func(r trigger.Request) bool { return !a.spent.completed(r, booted, now) }
	switch {
	case len(requests) == 0, slices.ContainsFunc(requests, isNew):
		a.spent = spent{}
	case failed == nil:
		a.spent.reasons, a.spent.all = strings.Join(trigger.Reasons(requests), "; "), false
	}
}

// completed reports whether the last reboot completed a request: it has the same text, and
// was not made after the boot.
func (s *spent) completed(r trigger.Request, booted, now time.Time) bool {
	if r.Made.After(booted) && !r.Made.After(now) { // ignore a time in the future
		return false
	}
	return s.all || strings.Contains("; "+s.reasons+"; ", "; "+r.Why+"; ")
}

// reviewMeanwhile is review during the verification of a return. It notices when a
// request is gone, so that the next one with the same text counts as new.
func (a *Agent) reviewMeanwhile(ctx context.Context, now time.Time) {
	if a.spent.isZero() || now.Sub(a.spent.looked) < a.config.Poll {
		return
	}
	a.spent.looked = now
	looking, cancel := context.WithTimeout(ctx, lookTimeout)
	defer cancel()
	requests, err := a.config.Machine.Wanted(looking)
	if ctx.Err() == nil {
		a.review(looking, requests, err, now)
	}
}
