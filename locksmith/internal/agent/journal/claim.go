package journal

import (
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"
)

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

// SaveClaim saves the claim of a slot durably. The store must not have a claim that the
// machine can lose.
func (j *Journal) SaveClaim(claim string) {
	if claim == "" || j.Claim == claim || j.StateDir == "" {
		return
	}
	j.Claim = claim
	if err := j.StateDir.Write(claimFile, claim+"\n"); err != nil {
		j.Claim = ""
		j.Log.Warn("cannot save the id of this machine's slot", "error", err)
	}
}

// RememberClaim is SaveClaim for a slot that was granted: a restored store may bring it back.
func (j *Journal) RememberClaim(claim string) {
	j.SaveClaim(claim)
	if j.Claim != "" {
		j.Claims = append(j.Claims, j.Claim)
		j.Save()
	}
}
