package restart

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/coordd/coordd/locksmith/internal/systemd"
	"github.com/coordd/coordd/locksmith/slots"
)

// failure is what a failed restart leaves for a [Recheck]. It is a file beside the lock of the group, and only the
// holder of that lock uses it. The file is below /run, so it proves that the slot is of this machine and not of a
// clone, and nobody who can write to the store can weaken the checks.
type failure struct {
	Slot   grant `json:"slot"`
	Second grant `json:"former,omitzero"` // the slot of Config.Second; the file outlasts an upgrade, so its key stays

	Unit        string        `json:"unit"`
	Alias       string        `json:"alias,omitempty"`
	Rollout     string        `json:"rollout,omitempty"`
	CheckDigest string        `json:"check_digest,omitempty"` // "": the restart had no check
	StableFor   time.Duration `json:"stable_for"`
	Invocation  string        `json:"invocation"` // of the unit before the restart
}

// grant identifies a slot. The fence alone does not: a restored store can use it again.
type grant struct {
	Prefix     string `json:"prefix,omitempty"` // "": the agent's
	Group      string `json:"group"`
	Fence      int64  `json:"fence"`
	SinceNanos int64  `json:"since_nanos"`
}

func grantOf(prefix string, s *slots.Slot) grant {
	return grant{Prefix: prefix, Group: s.Record.Group, Fence: s.Fence(), SinceNanos: s.Record.Since.UnixNano()}
}

func digestOf(check []string) string {
	if len(check) == 0 {
		return ""
	}
	return fmt.Sprintf("%x", sha256.Sum256(fmt.Appendf(nil, "%q", check)))
}

// path returns the path of a file of the group in the lock directory.
func (c *Config) path(extension string) string {
	return filepath.Join(c.LockDir, "restart-"+url.QueryEscape(c.Group.Name())+extension)
}

func (c *Config) failurePath() string { return c.path(".failed") }

// LastKept returns a time that changes whenever a restart on this machine ends without releasing its slot. That slot is in
// the group of its unit, which the agent does not poll. So the agent learns from the files in the lock directory when to look.
func LastKept(h Host) (last time.Time) {
	files, _ := os.ReadDir(h.LockDir()) // without the directory, no restart has run
	for _, file := range files {
		if !strings.HasPrefix(file.Name(), "restart-") {
			continue
		}
		if info, err := file.Info(); err == nil && info.ModTime().After(last) {
			last = info.ModTime()
		}
	}
	return last
}

// readFailure returns fs.ErrNotExist unless the last restart with this slot has saved its failure.
func (c *Config) readFailure(slot *slots.Slot) (failure, error) {
	text, err := os.ReadFile(c.failurePath())
	if err != nil {
		return failure{}, err
	}
	var f failure
	if err := json.Unmarshal(text, &f); err != nil {
		return failure{}, fmt.Errorf("read %s: %w", c.failurePath(), err)
	}
	if f.Slot != grantOf("", slot) {
		return failure{}, fs.ErrNotExist
	}
	return f, nil
}

// supersedeFailure removes the file of an earlier restart, whose checks may be weaker than those of this restart.
// This restart inherits the rollout that waits for the slot.
func (c *Config) supersedeFailure(slot *slots.Slot) error {
	if earlier, err := c.readFailure(slot); err == nil {
		c.Rollout = cmp.Or(c.Rollout, earlier.Rollout)
	}
	if err := os.Remove(c.failurePath()); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// saveFailure lets the agent recheck the unit. before is the unit before the restart, or zero if that is unknown.
func (c *Config) saveFailure(ctx context.Context, slot *slots.Slot, before systemd.Unit) error {
	if before.Load == (systemd.Load{}) {
		return nil
	}
	f := failure{
		Slot: grantOf("", slot), Unit: c.Unit, Alias: c.Alias, Rollout: c.Rollout,
		CheckDigest: digestOf(c.Check), StableFor: c.StableFor, Invocation: before.Invocation,
	}
	if c.Second != nil {
		second, err := c.Second.Find(ctx, c.ID)
		if slots.UnlessEnded(err) != nil {
			return err
		}
		if err == nil && c.second().isOurs(second.Record) {
			f.Second = grantOf(c.SecondPrefix, second)
		}
	}
	text, err := json.Marshal(f)
	if err != nil {
		return err
	}
	return os.WriteFile(c.failurePath(), text, 0o600)
}
