package journal

import (
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"
)

// Machines that are cloned from one image can have the same ID and host name, so neither proves that a slot is this machine's.
// The agent therefore saves a random claim before it asks for a slot, and the slot stores the same claim.

// LoadClaim reads the last claim.
func (j *Journal) LoadClaim() error {
	b, err := os.ReadFile(j.StateDir.Path(claimFile))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("agent: read the id of this machine's slot: %w", err)
	}
	j.Claim = strings.TrimSpace(string(b))
	return nil
}

// NewClaim saves a claim for the slot that the machine is about to request. The slot gets
// no claim if the claim cannot be saved, or would be lost at the next boot.
func (j *Journal) NewClaim() {
	if j.StateDir.IsDurable() {
		j.SaveClaim(rand.Text())
	}
}

// SaveClaim saves the claim of a slot. If that fails, Claim is "": the store must not get a claim that the machine could forget.
func (j *Journal) SaveClaim(claim string) {
	isNew := claim != "" && claim != j.Claim
	if !isNew || j.StateDir == "" {
		return
	}

	j.Claim = claim
	if err := j.StateDir.Write(claimFile, claim+"\n"); err != nil {
		j.Claim = ""
		j.Log.Warn("cannot save the id of this machine's slot", "error", err)
	}
}

// RememberClaim is SaveClaim for a slot that was granted. It also keeps the claim after the slot has ended, because a restore of the
// store may bring that slot back.
func (j *Journal) RememberClaim(claim string) {
	j.SaveClaim(claim)
	if j.Claim != "" {
		j.Claims = append(j.Claims, j.Claim)
		j.Save()
	}
}
