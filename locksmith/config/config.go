// Package config reads the settings of an agent.
//
// Settings come from these sources; later ones override earlier ones:
//
//  1. the defaults;
//  2. the first of /etc/locksmith/locksmithd.yaml, /run/locksmith/locksmithd.yaml and
//     /usr/lib/locksmith/locksmithd.yaml that exists;
//  3. drop-ins, locksmithd.yaml.d/*.yaml in the same directories, sorted by name. If two have
//     the same name, /etc wins over /run, and /run over /usr/lib;
//  4. update.conf of CoreOS and Flatcar, in /usr/share and then in /etc;
//  5. the environment;
//  6. the command line.
//
// As in systemd, an empty file or a link to /dev/null counts as no file, and hides files
// of the same name in the later directories.
//
// Blocks of settings are merged; a list replaces the earlier one. If that drops a hook, a
// health check or a blocker, it is an error; any other dropped entry gets a warning.
// The name of a setting is its path from the top, such as store.ca_file.
//
// A setting that is unknown, appears twice in a file, or has no value or an invalid one is
// an error, which names the setting and where it was set.
package config

import (
	"fmt"
	"time"

	"github.com/coordd/coordd/locksmith/internal/window"
	"github.com/coordd/coordd/locksmith/rollout"
	"github.com/coordd/coordd/locksmith/slots"
)

// Config has all settings of an agent. The comments of its fields, and of theirs, go into docs/reference/settings.md.
type Config struct {
	// Store says where the slots are kept, and how the agent logs in there.
	Store Store `yaml:"store"`
	// Machine identifies this machine and its place in the fleet.
	Machine Machine `yaml:"machine"`
	// Strategy says what the machine does when a reboot is requested. With `etcd-lock`, it takes a slot of its group first.
	// With `reboot`, it needs no slot; windows, blockers, hooks and health checks still apply. With `off`, the agent exits.
	Strategy Strategy `yaml:"strategy"`
	// Triggers says what requests a reboot. One trigger is enough.
	Triggers Triggers `yaml:"triggers"`
	Window   `yaml:",inline"`
	// Blockers says what forbids a reboot. A blocker that gives no answer forbids it too.
	Blockers Blockers `yaml:"blockers"`
	// Hooks names the commands that drain the machine and undo the drain.
	Hooks Hooks `yaml:"hooks"`
	// Reboot says how the machine reboots.
	Reboot Reboot `yaml:"reboot"`
	// Health says which checks must pass before the machine releases its slot.
	Health Health `yaml:"health"`
	// Metrics says where the agent serves its metrics.
	Metrics Metrics `yaml:"metrics"`
	// Poll sets the time between two checks of the machine, from 10ms to 1h.
	Poll time.Duration `yaml:"poll"`
	// Kubernetes makes the agent drain its node. The agent needs kubectl for that.
	Kubernetes Kubernetes `yaml:"kubernetes"`
	// Rollouts says what a rollout may ask of this machine.
	Rollouts Rollouts `yaml:"rollouts"`
	// Commands says how locksmithctl takes this machine down.
	Commands Commands `yaml:"commands"`
	// Notify says where people are told about rollouts, and about machines that need them.
	Notify Notify `yaml:"notify"`
	// Silence makes the agent silence the alerts of its machine in Alertmanager during a reboot.
	Silence Silence `yaml:"silence"`
}

// Window has the settings windows, blackouts, expected_duration and jitter.
type Window = window.Config

// Strategy is what a machine does when a reboot is requested.
type Strategy string

// The strategies.
const (
	StrategySlot   Strategy = "etcd-lock" // takes a slot of its group first
	StrategyReboot Strategy = "reboot"    // reboots without a slot; windows, blockers and hooks still apply
	StrategyOff    Strategy = "off"       // does nothing: the agent ends
)

// Machine identifies this machine and its place in the fleet.
type Machine struct {
	// ID identifies the machine, and must be unique in its group. Without it, the content of `id_file` does.
	ID string `yaml:"id"`
	// IDFile names the file with the machine's ID, by its absolute path.
	IDFile string `yaml:"id_file"`
	// BootIDFile names a file whose content differs after every boot, by its absolute path.
	BootIDFile string `yaml:"boot_id_file"`
	// Hostname gives the name that people see. Without it, they see the system's host name.
	Hostname string `yaml:"hostname"`
	// Zone names the machine's failure domain, such as its rack.
	Zone string `yaml:"zone"`
	// Group names the group of machines that share slots.
	Group string `yaml:"group"`
	// Stage orders the machines of a group, from 0 to 99. A stage begins when the lower ones are complete, so canaries have
	// the lowest.
	Stage int `yaml:"stage"`
	// Priority orders the machines of a stage, from 0 to 99. The highest goes first.
	Priority int `yaml:"priority"`
	// Ephemeral says that the machine comes and goes, like a spot instance or a lab machine. It is in the last stage, and is
	// forgotten as soon as it is missing, unless it has just rebooted or updated. Do not set `stage` too.
	Ephemeral bool `yaml:"ephemeral"`
	// StoreMember names the member of the store that runs on this machine. With `auto`, the agent finds it by its addresses.
	// `none` says that there is none.
	StoreMember string `yaml:"store_member"`
}

// EffectiveStage returns the stage in which the machine goes.
func (m *Machine) EffectiveStage() int {
	if m.Ephemeral {
		return slots.MaxStage
	}
	return m.Stage
}

// Values of Machine.StoreMember, instead of a name.
const (
	MemberAuto = "auto" // the member whose URLs lead to this machine, if there is one
	MemberNone = "none" // no member
)

// Triggers says what may request a reboot. One of the configured triggers is
// enough.
type Triggers struct {
	// SentinelFile requests a reboot while this file exists, so the file must not survive the reboot. An empty value turns the
	// trigger off.
	SentinelFile string `yaml:"sentinel_file"`
	// SentinelCommand requests a reboot while this command exits with 0. The exit code 1 means no, and any other is an error.
	SentinelCommand []string `yaml:"sentinel_command"`
	// Needrestart requests a reboot when needrestart finds that a newer kernel is installed.
	Needrestart bool `yaml:"needrestart"`
	// DNF requests a reboot when dnf says that a kernel or a core library was updated.
	DNF bool `yaml:"dnf"`
	// UpdateEngine requests a reboot when Flatcar's update_engine or 'locksmithctl send-need-reboot' says so.
	// It is on by default if the machine has an update.conf of Flatcar or CoreOS.
	UpdateEngine bool `yaml:"update_engine"`
}

// Rollouts says what a rollout may ask of this machine.
type Rollouts struct {
	// Reboot lets rollouts reboot the machine.
	Reboot bool `yaml:"reboot"`
	// Restart lists the units that rollouts may restart, by their full names.
	Restart []string `yaml:"restart"`
	// Update names the oneshot service that updates the machine, by its full name. It also allows the reboot that the triggers
	// then request.
	Update string `yaml:"update"`
	// WithoutUsers follows rollouts also on a store without users, where anybody can start one.
	WithoutUsers bool `yaml:"without_users"`
}

// Any reports whether the machine follows some rollouts.
func (r *Rollouts) Any() bool { return r.Reboot || len(r.Restart) > 0 || r.Update != "" }

// Blockers says what may forbid a reboot.
type Blockers struct {
	// Inhibitors blocks while a program holds a shutdown lock of logind, or dpkg or rpm is changing packages.
	Inhibitors bool `yaml:"inhibitors"`
	// Users says how logged-in users affect a reboot.
	Users Users `yaml:"users"`
	// Commands lists commands that allow the reboot with the exit code 0, and forbid it with 1. The first line of the output
	// is the reason.
	Commands [][]string `yaml:"commands"`
	// Prometheus blocks while alerts fire in Prometheus.
	Prometheus Prometheus `yaml:"prometheus"`
	// Quorum blocks while the store would lose its quorum without this machine. With the strategy `reboot`, the default is
	// false.
	Quorum bool `yaml:"quorum"`
	// Alertmanager blocks while alerts fire in Alertmanager. Alerts that are inhibited, or that a person has silenced, do not
	// count.
	Alertmanager Prometheus `yaml:"alertmanager"`
	// MinUptime blocks until the machine has been up for this long.
	MinUptime time.Duration `yaml:"min_uptime"`
	// Timeout limits the time of each blocker, to at most 2m.
	Timeout time.Duration `yaml:"timeout"`
}

// Users says how logged-in users affect a reboot.
type Users struct {
	// Block delays the reboot while somebody is logged in.
	Block bool `yaml:"block"`
	// Grace limits that delay, counted from the warning. With 0s, the reboot waits until all have logged out.
	Grace time.Duration `yaml:"grace"`
	// Message gives the text of the warning. Without it, users see the reason of the reboot.
	Message string `yaml:"message"`
}

// Prometheus says which alerts forbid a reboot.
type Prometheus struct {
	// URL names the server, with its path prefix if it has one. Without it, this blocker is off.
	URL string `yaml:"url"`
	// Ignore names alerts that do not block, as a list or as a regular expression for whole names.
	Ignore string `yaml:"ignore"`
	// Only names the only alerts that block, in the same form. Without it, all do.
	Only string `yaml:"only"`
	// TokenFile names a file with a bearer token.
	TokenFile string `yaml:"token_file"`
	// CAFile names a PEM file with CAs to trust instead of the system's.
	CAFile string `yaml:"ca_file"`
}

// Hooks says which programs to run, each with its arguments and without a shell.
type Hooks struct {
	// Before lists commands that run in this order before the reboot, while the machine holds its slot. If one fails, the
	// machine does not reboot.
	Before [][]string `yaml:"before"`
	// After lists commands that run in this order when the machine is back and healthy, or has stayed up.
	After [][]string `yaml:"after"`
	// Timeout limits the time of each command.
	Timeout time.Duration `yaml:"timeout"`
}

// Health says which checks must pass after a reboot, and for how long.
type Health struct {
	// BootComplete requires that boot-complete.target is active. If no unit of the machine wants that target, it requires the
	// default target. Then everything has been started.
	BootComplete bool `yaml:"boot_complete"`
	// SystemRunning requires the system state `running`: nothing is being started, and no unit has failed.
	// A failed `locksmith-night@` does not count.
	SystemRunning bool `yaml:"system_running"`
	// Units lists units that must be active, by their full names. A oneshot service needs `RemainAfterExit=yes`.
	Units []string `yaml:"units"`
	// IgnoreUnits lists units that need not be back after a reboot or an update, by name or by a pattern such as `backup-*`.
	// `*-wait-online.service` is always ignored. The setting has no effect on `units` and `system_running`.
	IgnoreUnits []string `yaml:"ignore_units"`
	// HTTP lists URLs that must answer.
	HTTP []HTTPCheck `yaml:"http"`
	// TCP lists addresses, as host:port, that must accept connections.
	TCP []string `yaml:"tcp"`
	// Exec lists commands that must exit with 0.
	Exec [][]string `yaml:"exec"`
	// Timeout limits the time of each check, to at most 2m.
	Timeout time.Duration `yaml:"timeout"`
	// StableFor says how long all checks must pass without a break.
	StableFor time.Duration `yaml:"stable_for"`
	// Deadline says how long after the boot the checks must have begun to pass. After that, the return counts as failed. 0s
	// means never.
	Deadline time.Duration `yaml:"deadline"`
}

// HTTPCheck requests one document.
type HTTPCheck struct {
	// URL names the document to request. The check follows no redirects.
	URL string `yaml:"url"`
	// Status gives the required status. 0 accepts any from 200 to 299.
	Status int `yaml:"status"`
	// Contains gives a text that the body must contain. The body may then have at most 1 MiB.
	Contains string `yaml:"contains"`
	// CAFile names a PEM file with CAs to trust instead of the system's.
	CAFile string `yaml:"ca_file"`
}

// Reboot says how this machine reboots.
type Reboot struct {
	// Method chooses between `reboot` and `soft-reboot`, which restarts only user space and needs systemd 254.
	Method Method `yaml:"method"`
	// Command reboots the machine instead of logind. Its exit code 0 says that the machine goes down.
	Command []string `yaml:"command"`
	// Timeout limits the time until the shutdown has begun, from 1s to 1h.
	Timeout time.Duration `yaml:"timeout"`
	// BackOff sets the pause after a failed attempt, of at most 30 days.
	BackOff time.Duration `yaml:"back_off"`
	// Reason gives the reason that people see. Without it, they see the reasons of the triggers.
	Reason string `yaml:"reason"`
}

// Method is the kind of reboot that logind executes.
type Method string

// The reboot methods.
const (
	MethodReboot     Method = "reboot"
	MethodSoftReboot Method = "soft-reboot" // restarts only user space; systemd 254 or later
)

// Metrics says where the agent serves its metrics.
type Metrics struct {
	// Listen names the address, such as 127.0.0.1:9104, at which the agent serves /metrics and /healthz. Without it, the agent
	// serves neither.
	Listen string `yaml:"listen"`
}

// Defaults sets the configuration of an agent without settings, on a machine with systemd and a store.
func (c *Config) Defaults() {
	*c = Config{
		Store: Store{Endpoints: []string{"http://127.0.0.1:2379"}, Prefix: slots.DefaultPrefix, Timeout: 5 * time.Second},
		Machine: Machine{
			IDFile: "/etc/machine-id", BootIDFile: "/proc/sys/kernel/random/boot_id", Group: slots.DefaultGroup, StoreMember: MemberAuto,
		},
		Strategy: StrategySlot,
		Triggers: Triggers{SentinelFile: "/run/reboot-required"}, // packages of Debian and Ubuntu create it
		Window:   Window{ExpectedDuration: 5 * time.Minute},
		Blockers: Blockers{Inhibitors: true, Users: Users{Block: true, Grace: 5 * time.Minute}, Quorum: true, Timeout: 30 * time.Second},
		Hooks:    Hooks{Timeout: 5 * time.Minute},
		Reboot:   Reboot{Method: MethodReboot, Timeout: time.Minute, BackOff: 5 * time.Minute},
		Health:   Health{BootComplete: true, Timeout: 10 * time.Second, StableFor: 10 * time.Second, Deadline: 15 * time.Minute},
		Poll:     5 * time.Second,
		Notify:   Notify{StuckAfter: rollout.DefaultStuckAfter},
		Silence:  Silence{Duration: defaultSilence},
	}
}

// Programs yields the programs of blockers, hooks and health checks, with the names of their settings.
func (c *Config) Programs(yield func(name string, argv []string) bool) {
	names := []string{"blockers.commands", "hooks.before", "hooks.after", "health.exec"}
	for n, programs := range [][][]string{c.Blockers.Commands, c.Hooks.Before, c.Hooks.After, c.Health.Exec} {
		for i, argv := range programs {
			if !yield(fmt.Sprintf("%s[%d]", names[n], i), argv) {
				return
			}
		}
	}
}
