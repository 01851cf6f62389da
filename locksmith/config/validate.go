package config

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/coordd/coordd/locksmith/fetch"
	"github.com/coordd/coordd/locksmith/internal/host/command"
	"github.com/coordd/coordd/locksmith/internal/host/unitname"
	"github.com/coordd/coordd/locksmith/internal/window"
	"github.com/coordd/coordd/locksmith/setting"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/recipes/human"
	"github.com/coordd/coordd/recipes/input"
)

// Validate returns all errors in c, joined, or nil. Each one begins with the name of its setting.
func (c *Config) Validate() error {
	var f setting.Errors
	c.Store.validate(&f)
	c.Machine.validate(&f)
	f.If(c.Strategy == "best-effort", // it rebooted without a lock whenever the store could not be reached
		"strategy", "best-effort is not supported: use etcd-lock, or reboot for machines that need no slot")
	isKnown := slices.Contains([]Strategy{StrategySlot, StrategyReboot, StrategyOff, "best-effort"}, c.Strategy)
	f.If(!isKnown, "strategy", "%q must be etcd-lock, reboot or off", string(c.Strategy))
	c.Reboot.validate(&f)
	f.IfSet("metrics.listen", c.Metrics.Listen, setting.HostPort)
	f.Between("poll", c.Poll, 10*time.Millisecond, time.Hour)
	c.Triggers.validate(&f, c.Rollouts.Reboot)
	c.Rollouts.validate(&f, c.Strategy)
	_, err := window.New(c.Window, "", time.UTC)
	f = append(f, err)
	c.Blockers.validate(&f)
	f.If(c.Hooks.Timeout <= 0, "hooks.timeout", "%v must be above 0", human.Duration(c.Hooks.Timeout))
	c.Health.validate(&f)
	c.Commands.validate(&f)
	c.Notify.validate(&f)
	c.Silence.validate(&f)
	c.Kubernetes.validate(&f, c.Hooks.Timeout)
	for name, argv := range c.Programs {
		f.Add(name, validateProgram(name, argv))
	}
	return errors.Join(f...)
}

func (m *Machine) validate(f *setting.Errors) {
	f.If(m.Stage < 0 || m.Stage > slots.MaxStage, "machine.stage", "%d must be from 0 to %d", m.Stage, slots.MaxStage)
	f.If(m.Priority < 0 || m.Priority > slots.MaxPriority,
		"machine.priority", "%d must be from 0 to %d", m.Priority, slots.MaxPriority)
	if m.ID == "" {
		f.Add("machine.id_file", setting.Absolute(m.IDFile))
	}
	f.Add("machine.boot_id_file", setting.Absolute(m.BootIDFile))
	f.Add("machine.id", setting.Text(m.ID))
	f.Add("machine.hostname", setting.Text(m.Hostname))
	f.Add("machine.zone", setting.Text(m.Zone))
	f.Add("machine.group", setting.Name(m.Group))
	f.Add("machine.store_member", setting.Name(m.StoreMember))

	namesMember := m.StoreMember != MemberAuto && m.StoreMember != MemberNone
	f.If(m.Ephemeral && namesMember, "machine.ephemeral", "a member of the store cannot come and go: remove it, or machine.store_member")
}

func (r *Reboot) validate(f *setting.Errors) {
	f.If(r.Method != MethodReboot && r.Method != MethodSoftReboot,
		"reboot.method", "%q must be reboot or soft-reboot", string(r.Method))
	f.If(len(r.Command) > 0 && r.Command[0] == "", "reboot.command[0]", "it is empty: name the program")
	f.Add("reboot.command", command.CheckScript(r.Command))
	f.If(len(r.Command) > 0 && r.Method == MethodSoftReboot,
		"reboot.method", "it has no effect with reboot.command: remove one of the two")
	f.Between("reboot.timeout", r.Timeout, time.Second, time.Hour)
	f.Between("reboot.back_off", r.BackOff, 0, 30*24*time.Hour)
	f.Add("reboot.reason", setting.Text(r.Reason))
}

func (r *Rollouts) validate(f *setting.Errors, strategy Strategy) {
	f.If(r.Any() && strategy == StrategyReboot, "rollouts", "a rollout takes slots: set strategy to etcd-lock")
	for i, unit := range r.Restart {
		name := fmt.Sprintf("rollouts.restart[%d]", i)
		f.If(!unitname.IsFull(unit), name, "%q is not a full unit name such as nginx.service", unit)
		f.If(unit == "locksmithd.service", name, "the agent cannot check its own restart")
	}
	f.If(r.Update != "" && !unitname.IsService(r.Update), "rollouts.update", "%q is not the name of a service, such as locksmith-apt-upgrade.service", r.Update)
}

func (t *Triggers) validate(f *setting.Errors, byRollouts bool) {
	isSet := byRollouts || t.SentinelFile != "" || len(t.SentinelCommand) > 0 || t.Needrestart || t.DNF || t.UpdateEngine
	f.If(!isSet, "triggers", "no trigger is set, so the machine would never reboot: set sentinel_file, sentinel_command, needrestart, dnf or update_engine")
	f.IfSet("triggers.sentinel_file", t.SentinelFile, setting.Absolute)
	if len(t.SentinelCommand) > 0 {
		f.Add("triggers.sentinel_command", validateProgram("triggers.sentinel_command", t.SentinelCommand))
	}
}

func (b *Blockers) validate(f *setting.Errors) {
	b.Prometheus.validate(f, "prometheus")
	b.Alertmanager.validate(f, "alertmanager")
	f.If(b.Users.Grace < 0, "blockers.users.grace", "%v must not be negative", human.Duration(b.Users.Grace))
	f.If(b.MinUptime < 0, "blockers.min_uptime", "%v must not be negative", human.Duration(b.MinUptime))
	f.Timeout("blockers.timeout", b.Timeout)
}

func (p *Prometheus) validate(f *setting.Errors, blocker string) {
	prefix := "blockers." + blocker + "."
	if p.URL != "" {
		_, err := fetch.ParseURL(p.URL)
		f.Add(prefix+"url", err)
	}
	f.If(p.URL == "" && *p != (Prometheus{}), prefix+"url", "it is empty, but other %s settings are set", blocker)
	_, err := input.Pattern(p.Ignore)
	f.Add(prefix+"ignore", err)
	_, err = input.Pattern(p.Only)
	f.Add(prefix+"only", err)
}

func (c *Health) validate(f *setting.Errors) {
	for i, unit := range c.Units {
		f.If(!unitname.IsFull(unit), fmt.Sprintf("health.units[%d]", i), "%q is not a full unit name such as nginx.service", unit)
	}
	for i, pattern := range c.IgnoreUnits {
		f.If(!unitname.IsPattern(pattern), fmt.Sprintf("health.ignore_units[%d]", i),
			"%q is neither a full unit name such as srv-data.mount nor a pattern such as backup-*.service", pattern)
	}
	for i, h := range c.HTTP {
		_, err := fetch.ParseURL(h.URL)
		f.Add(fmt.Sprintf("health.http[%d].url", i), err)
		f.If(h.Status != 0 && (h.Status < 200 || h.Status > 599),
			fmt.Sprintf("health.http[%d].status", i), "%d must be from 200 to 599", h.Status)
	}
	for i, address := range c.TCP {
		name := fmt.Sprintf("health.tcp[%d]", i)
		f.If(strings.HasPrefix(address, ":"), name, "%q has no host", address)
		f.Add(name, setting.HostPort(address))
	}
	f.Timeout("health.timeout", c.Timeout)
	f.If(c.StableFor < 0, "health.stable_for", "%v must not be negative", human.Duration(c.StableFor))
	f.If(c.Deadline < 0, "health.deadline", "%v must not be negative", human.Duration(c.Deadline))
}
