package restart

import (
	"context"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/locksmith/internal/host/bus"
	"github.com/coordd/coordd/locksmith/internal/host/unitname"
	"github.com/coordd/coordd/locksmith/internal/pipeline/admission"
	"github.com/coordd/coordd/locksmith/internal/pipeline/quorum"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/proto/storeerr"
)

// Resolve replaces an alias in c.Unit by the unit's own name, so that all names of a unit have the same rules. If systemd does
// not answer, [Run] says so.
func (c *Config) Resolve(ctx context.Context, systemd Systemd) {
	ctx, cancel := context.WithTimeout(ctx, pollInterval)
	defer cancel()
	if u, err := systemd.Unit(ctx, c.Unit); err == nil && u.ID != "" && u.ID != c.Unit {
		c.Unit, c.Alias = u.ID, c.Unit
	}
}

// Site is the store of a restart, and what the settings of the machine say about it.
type Site struct {
	Store       *clientv3.Client
	Prefix      string
	Timeout     time.Duration // of one exchange
	StoreMember string        // machine.store_member; "": auto
	Quorum      bool          // blockers.quorum
}

// AddRules adds what the store's members and logind have to say about a restart. c.Member may name the member that it stops, as
// machine.store_member does.
func (s *Site) AddRules(ctx context.Context, c *Config) (err error) {
	ctx, cancel := context.WithTimeout(ctx, s.Timeout)
	defer cancel()
	guard := &quorum.Guard{
		Store: s.Store, Prefix: s.Prefix, Machine: c.SlotRequest, Setting: s.StoreMember, Stops: c.Member, Unit: c.Unit, Strict: s.Quorum,
	}
	if c.Member, err = guard.Member(ctx); err != nil {
		return err
	}
	c.Admission.Quorum = guard.Check
	c.IsShuttingDown = func(ctx context.Context) bool {
		down, err := bus.Logind{}.IsShuttingDown(ctx)
		return err == nil && down // not every machine has logind
	}
	unit := c.Unit
	c.Inhibit = func(ctx context.Context) (func(), error) { return s.inhibit(ctx, unit) }
	return nil
}

// inhibit blocks shutdowns. That also stops agents that take no slot.
func (s *Site) inhibit(ctx context.Context, unit string) (release func(), err error) {
	ctx, cancel := context.WithTimeout(ctx, s.Timeout)
	defer cancel()
	lock, err := bus.Logind{}.Inhibit(ctx, admission.RestartInhibitor, unit+" is being restarted")
	if err != nil {
		return nil, err
	}
	return func() { _ = lock.Close() }, nil // nothing was written
}

// AddTemplate sets c.Template, if the unit is an instance in its default group.
func (s *Site) AddTemplate(c *Config) (err error) {
	if template := TemplateOf(c.Unit); template != "" && c.Group.Name() == unitname.Group(c.Unit) {
		c.Template, err = slots.NewGroup(s.Store, s.Prefix, unitname.Group(template))
	}
	return err
}

// AddSecond sets c.Second, if the same command leads to another group on other machines, and restarts have used that group.
// There are two causes. The name of the unit may be an alias only here, as mysql.service is where MariaDB is installed.
// And unless the prefix is given, it is that of this machine's agent, whereas a machine without an agent uses the default one.
func (s *Site) AddSecond(ctx context.Context, c *Config, isPrefixGiven bool) error {
	prefix, name := slots.DefaultPrefix, c.Group.Name()
	if isPrefixGiven {
		prefix = s.Prefix
	}
	if c.Alias != "" && name == unitname.Group(c.Unit) {
		name = unitname.Group(c.Alias)
	}
	if prefix == s.Prefix && name == c.Group.Name() {
		return nil
	}
	second, err := slots.NewGroup(s.Store, prefix, name)
	if err != nil {
		return err
	}
	events, err := second.History(ctx, 1)
	if storeerr.Is(err, rpctypes.ErrPermissionDenied) {
		return nil
	}
	if len(events) > 0 {
		c.Second = second
	}
	if c.Second != nil && prefix != s.Prefix {
		c.SecondPrefix = prefix
	}
	return err
}
