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
	machineFile    = "machine"     // a memory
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

func (m *memory) save(dir host.StateDir) error {
	lastOf := func(all []string) []string { return all[max(0, len(all)-remembered):] }
	m.Boots, m.Claims = lastOf(m.Boots), lastOf(m.Claims)
	b, _ := json.Marshal(m) // strings can always be encoded
	return dir.Write(machineFile, string(b)+"\n")
}

// saveMemory saves durably what a crash must not undo. After an error the agent continues:
// then the next agent only knows what the store says.
func (a *Agent) saveMemory() {
	a.warn("cannot save the state of this machine", a.memory.save(a.StateDir))
}

// recallMachine reads the memory. isNew is true in the first agent of a boot. If the memory is
// damaged, the machine may be drained.
func (a *Agent) recallMachine() (isNew bool) {
	if _, err := readJSON(a.StateDir, machineFile, &a.memory); err != nil {
		a.warn("cannot read the state of this machine", err)
		a.memory = memory{Drained: unknownBoot}
	}
	if isNew = !slices.Contains(a.memory.Boots, a.bootID); isNew {
		a.memory.Boots = append(a.memory.Boots, a.bootID)
		a.saveMemory()
	}
	return isNew
}

// Boots returns the last boot ids of the machine from the state directory of its agent, or nil.
func Boots(dir host.StateDir) []string {
	var m memory
	_, _ = readJSON(dir, machineFile, &m) // a damaged one has no boot ids
	return m.Boots
}

// RememberBoot saves a boot id in the state directory, unless an agent has done so. After the next boot, the agent
// recognizes a slot by it, whatever the machine is called then.
func RememberBoot(dir host.StateDir, bootID string) error {
	var m memory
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

// remember saves why the machine reboots. The reboot continues after an error: then the
// agent may reboot the machine twice for the same request.
func (a *Agent) remember() {
	if a.StateDir != "" {
		b, _ := json.Marshal(lastReboot{a.bootID, a.wanted, a.requests}) // strings can always be encoded
		a.warn("cannot save the reason of the reboot", os.WriteFile(a.StateDir.Path(lastRebootFile), b, 0o600))
	}
}

// recall reads why the last agent rebooted the machine, if it did.
func (a *Agent) recall() {
	var last lastReboot
	went, err := readJSON(a.StateDir, lastRebootFile, &last)
	a.warn("cannot read the reason of the last reboot", err)
	switch {
	case went.IsZero(), last.BootID == a.bootID:
	case last.Requests != "":
		a.spent = spent{reasons: last.Requests, went: went}
	default: // an earlier release has drained the machine
		a.spent = a.spentFor(last.Reason, went)
		a.setDrained(cmp.Or(a.memory.Drained, last.BootID))
	}
}

// forget removes the file that recall reads. So an agent that is restarted by hand may
// reboot for the same request again.
func (a *Agent) forget() {
	if err := os.Remove(a.StateDir.Path(lastRebootFile)); !errors.Is(err, fs.ErrNotExist) {
		a.warn("cannot delete the reason of the last reboot", err)
	}
}

func (a *Agent) recallClaim() error {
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
		a.keepClaim(rand.Text())
	}
}

// keepClaim saves the claim of a slot durably. The store must not have a claim that the
// machine can lose.
func (a *Agent) keepClaim(claim string) {
	if claim == "" || a.claim == claim || a.StateDir == "" {
		return
	}
	a.claim = claim
	if err := a.StateDir.Write(claimFile, claim+"\n"); err != nil {
		a.claim = ""
		a.Log.Warn("cannot save the id of this machine's slot", "error", err)
	}
}

// rememberClaim is keepClaim for a slot that was granted: a restored store may bring it back.
func (a *Agent) rememberClaim(claim string) {
	if a.keepClaim(claim); a.claim != "" {
		a.memory.Claims = append(a.memory.Claims, a.claim)
		a.saveMemory()
	}
}
