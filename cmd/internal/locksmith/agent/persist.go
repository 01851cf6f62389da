package agent

import (
	"cmp"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/coordd/coordd/cmd/internal/locksmith/host"
)

// Files in the state directory.
const (
	lastRebootFile = "last-reboot" // a lastReboot
	claimFile      = "slot"        // see slots.Record.Claim
	machineFile    = "machine"     // a persistedState
	rebootsFile    = "reboots"     // the number of reboots in a row
)

// readJSON reads a file of the state directory, and returns when it was written. That is zero for
// a missing file, which is no error.
func readJSON(dir host.StateDir, name string, value any) (written time.Time, err error) {
	b, written, err := dir.Read(name)
	if err == nil {
		err = json.Unmarshal(b, value)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return time.Time{}, fmt.Errorf("agent: %s: %w", name, err)
	}
	return written, nil
}

// persistedState is what an agent knows about its machine from earlier agents. Without a state
// directory it lasts as long as the agent.
type persistedState struct {
	Boots   []string `json:"boots"`             // the last boot ids, in order
	Claims  []string `json:"claims,omitempty"`  // of the last slots, in order
	Drained string   `json:"drained,omitempty"` // the boot in which the programs before a reboot ran; "": those after it have run since

	Placeholder string       `json:"placeholder,omitempty"` // the boot in which logind got one, until the agent removes it
	Cancelled   cancellation `json:"cancelled,omitzero"`    // the last one
	Failed      string       `json:"failed,omitempty"`      // the last boot whose return has failed
	Upgrade     upgrade      `json:"upgrade,omitzero"`      // from the request for a reboot until the machine is back and healthy
}

const (
	maxPersisted = 100 // boots and claims; a restored store can be that many reboots old
	// unknownBoot is an earlier boot in which a program without persisted state drained the machine.
	unknownBoot = "unknown"
)

func (m *persistedState) save(dir host.StateDir) error {
	lastOf := func(all []string) []string { return all[max(0, len(all)-maxPersisted):] }
	m.Boots, m.Claims = lastOf(m.Boots), lastOf(m.Claims)
	b, _ := json.Marshal(m) // strings can always be encoded
	return dir.Write(machineFile, string(b)+"\n")
}

// bootBefore returns the boot id before a given one, or "".
func (m *persistedState) bootBefore(bootID string) string {
	if i := slices.Index(m.Boots, bootID); i > 0 {
		return m.Boots[i-1]
	}
	return ""
}

// persist saves durably what a crash must not undo. After an error the agent continues:
// then the next agent only knows what the store says.
func (a *Agent) persist() {
	a.warn("cannot save the state of this machine", a.persisted.save(a.StateDir))
}

// loadState reads the persisted state. If that is damaged, the machine may be drained.
func (a *Agent) loadState() {
	if _, err := readJSON(a.StateDir, machineFile, &a.persisted); err != nil {
		a.warn("cannot read the state of this machine", err)
		a.persisted = persistedState{Drained: unknownBoot}
	}
	if !slices.Contains(a.persisted.Boots, a.bootID) {
		a.isFirst = true
		a.persisted.Boots = append(a.persisted.Boots, a.bootID)
		a.persist()
	}
}

// Boots returns the last boot ids of the machine from the state directory of its agent, or nil.
func Boots(dir host.StateDir) []string {
	var m persistedState
	_, _ = readJSON(dir, machineFile, &m) // a damaged one has no boot ids
	return m.Boots
}

// RememberBoot saves a boot id in the state directory, unless an agent has done so. After the next boot, the agent
// recognizes a slot by it, whatever the machine is called then.
func RememberBoot(dir host.StateDir, bootID string) error {
	var m persistedState
	if _, err := readJSON(dir, machineFile, &m); err != nil || slices.Contains(m.Boots, bootID) {
		return err
	}
	if err := os.MkdirAll(string(dir), 0o700); err != nil {
		return err
	}
	m.Boots = append(m.Boots, bootID)
	return m.save(dir)
}

// isDrained reports whether programs before a reboot may have run, and those after it have
// not. Then those must run, whatever happens to the slot.
func (a *Agent) isDrained() bool { return a.persisted.Drained != "" }

// setDrained records the boot in which the machine was drained, or with "" that it works again.
func (a *Agent) setDrained(boot string) {
	if a.persisted.Drained != boot {
		a.persisted.Drained = boot
		a.persist()
	}
}

// lastReboot is what an agent tells the agent of the next boot. By then the record of the
// slot may be gone, and a machine that reboots without a slot has no record.
type lastReboot struct {
	BootID   string `json:"boot_id"`            // of the boot in which the reboot was requested
	Reason   string `json:"reason"`             // why, for operators
	Requests string `json:"requests,omitempty"` // the reasons of the triggers; earlier releases do not write them
}

// recordReboot saves why the machine reboots, and counts the reboot. The reboot continues after an error: then the
// agent may reboot the machine twice for the same request.
func (a *Agent) recordReboot() {
	b, _ := json.Marshal(lastReboot{a.bootID, a.wanted, a.requests}) // strings can always be encoded
	a.warn("cannot save the reason of the reboot", a.StateDir.Write(lastRebootFile, string(b)))
	if !a.recorded && !a.isForRollout() {
		a.setRebootsInARow(a.rebootsInARow() + 1)
		a.recorded = true
	}
}

// forgetReboot undoes recordReboot for a machine that stays up.
func (a *Agent) forgetReboot() {
	a.removeLastReboot()
	if a.recorded {
		a.setRebootsInARow(a.rebootsInARow() - 1)
	}
	a.recorded = false
}

// loadLastReboot reads why the last agent rebooted the machine, if it did.
func (a *Agent) loadLastReboot() {
	var last lastReboot
	went, err := readJSON(a.StateDir, lastRebootFile, &last)
	a.warn("cannot read the reason of the last reboot", err)
	switch {
	case went.IsZero(), last.BootID == a.bootID:
	case last.Requests != "":
		a.handled = handledRequests{reasons: last.Requests, wentDown: went}
	default: // an earlier release has drained the machine
		a.handled = a.handledBy(last.Reason, went)
		a.setDrained(cmp.Or(a.persisted.Drained, last.BootID))
	}
}

// removeLastReboot removes the file that loadLastReboot reads. So an agent that is restarted by hand may
// reboot for the same request again.
func (a *Agent) removeLastReboot() {
	if err := os.Remove(a.StateDir.Path(lastRebootFile)); !errors.Is(err, fs.ErrNotExist) {
		a.warn("cannot delete the reason of the last reboot", err)
	}
}

func (a *Agent) loadClaim() error {
	b, err := os.ReadFile(a.StateDir.Path(claimFile))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("agent: read the id of this machine's slot: %w", err)
	}
	a.claim = strings.TrimSpace(string(b))
	return nil
}

// newClaim saves a claim for the slot that the machine is about to request. The slot gets
// no claim if the claim cannot be saved, or would be lost at the next boot.
func (a *Agent) newClaim() {
	if a.StateDir.IsDurable() {
		a.saveClaim(rand.Text())
	}
}

// saveClaim saves the claim of a slot durably. The store must not have a claim that the
// machine can lose.
func (a *Agent) saveClaim(claim string) {
	if claim == "" || a.claim == claim || a.StateDir == "" {
		return
	}
	a.claim = claim
	if err := a.StateDir.Write(claimFile, claim+"\n"); err != nil {
		a.claim = ""
		a.Log.Warn("cannot save the id of this machine's slot", "error", err)
	}
}

// rememberClaim is saveClaim for a slot that was granted: a restored store may bring it back.
func (a *Agent) rememberClaim(claim string) {
	a.saveClaim(claim)
	if a.claim != "" {
		a.persisted.Claims = append(a.persisted.Claims, a.claim)
		a.persist()
	}
}
