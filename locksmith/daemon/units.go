package daemon

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"os"

	"github.com/coordd/coordd/locksmith/config"
	"github.com/coordd/coordd/locksmith/internal/control"
	"github.com/coordd/coordd/locksmith/internal/host/unitname"
	"github.com/coordd/coordd/locksmith/internal/systemd"
	"github.com/coordd/coordd/locksmith/restart"
	"github.com/coordd/coordd/locksmith/slots"
)

// units is [participant.Units] for this machine. Its restarts take turns with those of locksmithctl restart.
type units struct {
	systemd.Manager
	site restart.Site
	log  *slog.Logger
}

func unitsOf(c *config.Config, s *store, log *slog.Logger) *units {
	return &units{log: log, site: restart.Site{
		Store: s.client, Prefix: c.Store.Prefix, Timeout: c.Store.Timeout, StoreMember: c.Machine.StoreMember, Quorum: c.Blockers.Quorum,
	}}
}

// LockDir is the runtime directory, which the agent shares with lock-restart@.
func (*units) LockDir() string { return cmp.Or(os.Getenv("RUNTIME_DIRECTORY"), control.DefaultDir) }

// CheckOf reads the files of lock-restart@. The restart has shown their warnings.
func (*units) CheckOf(unit string) ([]string, error) {
	own, err := config.ReadRestart("/", unit)
	return own.Check, err
}

// Group is [restart.Host.Group].
func (u *units) Group(prefix, name string) (*slots.Group, error) {
	return slots.NewGroup(u.site.Store, cmp.Or(prefix, u.site.Prefix), name)
}

// Prepare does what locksmithctl restart does without flags.
func (u *units) Prepare(ctx context.Context, c *restart.Config) (err error) {
	c.LockDir = u.LockDir()
	if err := u.followFiles(c); err != nil {
		return err
	}
	c.Resolve(ctx, u)
	if c.Group, err = u.Group("", unitname.Group(c.Unit)); err != nil {
		return err
	}
	if err := u.site.AddRules(ctx, c); err != nil {
		return fmt.Errorf("find the member of the store on this machine: %w", err)
	}
	if err := u.site.AddTemplate(c); err != nil {
		return err
	}
	return u.site.AddSecond(ctx, c, false)
}

// followFiles adds what the files of lock-restart@ say about the unit.
func (u *units) followFiles(c *restart.Config) error {
	own, err := config.ReadRestart("/", c.Unit)
	for _, warning := range own.Warnings {
		u.log.Warn(warning)
	}
	c.Check, c.Member = own.Check, own.Member
	longer := max(0, own.StableFor-c.StableFor)
	c.StableFor, c.Deadline = c.StableFor+longer, max(c.Deadline+longer, own.Deadline)
	return err
}
