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
// Blocks of settings are merged; a list replaces the earlier one. The name of a setting
// is its path from the top, such as store.ca_file.
//
// A setting that is unknown, appears twice in a file, or has no value or an invalid one is
// an error, which names the setting and where it was set.
package config

import (
	"fmt"
	"time"

	"github.com/coordd/coordd/locksmith/internal/rollout"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/locksmith/window"
)

// Config has all settings of an agent.
type Config struct {
	Store    Store    `yaml:"store"`
	Machine  Machine  `yaml:"machine"`
	Strategy Strategy `yaml:"strategy"`
	Triggers Triggers `yaml:"triggers"`
	Window   `yaml:",inline"`
	Blockers Blockers      `yaml:"blockers"`
	Hooks    Hooks         `yaml:"hooks"`
	Reboot   Reboot        `yaml:"reboot"`
	Health   Health        `yaml:"health"`
	Metrics  Metrics       `yaml:"metrics"`
	Poll     time.Duration `yaml:"poll"` // between two checks of the machine; 10ms to 1h

	Kubernetes Kubernetes `yaml:"kubernetes"`
	Rollouts   Rollouts   `yaml:"rollouts"`
	Commands   Commands   `yaml:"commands"`
	Notify     Notify     `yaml:"notify"`
	Silence    Silence    `yaml:"silence"`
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
	ID          string `yaml:"id"`           // unique in the group; empty: the content of IDFile
	IDFile      string `yaml:"id_file"`      // absolute
	BootIDFile  string `yaml:"boot_id_file"` // absolute; its content differs after every boot
	Hostname    string `yaml:"hostname"`     // for operators; empty: the system's host name
	Zone        string `yaml:"zone"`         // failure domain; empty: none
	Group       string `yaml:"group"`        // the machines of a group share slots
	Stage       int    `yaml:"stage"`        // 0 to slots.MaxStage: a stage begins when the earlier ones are complete
	Priority    int    `yaml:"priority"`     // 0 to slots.MaxPriority: within a stage, the highest goes first
	StoreMember string `yaml:"store_member"` // auto, none, or the name of the store's member that runs here
}

// Values of Machine.StoreMember, instead of a name.
const (
	MemberAuto = "auto" // the member whose URLs lead to this machine, if there is one
	MemberNone = "none" // no member
)

// Triggers says what may request a reboot. One of the configured triggers is
// enough.
type Triggers struct {
	SentinelFile    string   `yaml:"sentinel_file"`    // requests a reboot while it exists, so it must not survive the reboot; empty: none
	SentinelCommand []string `yaml:"sentinel_command"` // program and arguments: exit code 0 requests a reboot, 1 does not; empty: none
	Needrestart     bool     `yaml:"needrestart"`      // ask needrestart(1) whether a newer kernel is installed
	DNF             bool     `yaml:"dnf"`              // ask dnf whether a kernel or a core library was updated
	UpdateEngine    bool     `yaml:"update_engine"`    // listen to Flatcar's update_engine, and to locksmithctl send-need-reboot
}

// Rollouts says what a rollout may ask of this machine.
type Rollouts struct {
	Reboot       bool     `yaml:"reboot"`
	Restart      []string `yaml:"restart"`       // full names of the units that it may restart
	Update       string   `yaml:"update"`        // full name of the oneshot service that updates the machine; empty: none
	WithoutUsers bool     `yaml:"without_users"` // also on a store without users, where anybody can start one
}

// Any reports whether the machine follows some rollouts.
func (r *Rollouts) Any() bool { return r.Reboot || len(r.Restart) > 0 || r.Update != "" }

// Blockers says what may forbid a reboot.
type Blockers struct {
	Inhibitors bool       `yaml:"inhibitors"` // logind's locks that block a shutdown
	Users      Users      `yaml:"users"`
	Commands   [][]string `yaml:"commands"` // programs: exit code 0 allows the reboot, 1 forbids it; no shell reads them
	Prometheus Prometheus `yaml:"prometheus"`
	Quorum     bool       `yaml:"quorum"` // the store must keep a quorum without this machine

	Alertmanager Prometheus `yaml:"alertmanager"` // like Prometheus, but alerts that are inhibited, or that a person has silenced, do not count

	MinUptime time.Duration `yaml:"min_uptime"` // time since the last boot before which no reboot starts; 0: none
	Timeout   time.Duration `yaml:"timeout"`    // of each blocker, at most 2m
}

// Users says how logged-in users affect a reboot.
type Users struct {
	Block   bool          `yaml:"block"`   // they delay a reboot
	Grace   time.Duration `yaml:"grace"`   // how long after the warning; 0: until they log out
	Message string        `yaml:"message"` // the warning; empty: the reason of the reboot
}

// Prometheus says which alerts forbid a reboot.
type Prometheus struct {
	URL       string `yaml:"url"`        // of the server, with its path prefix if it has one; empty: not used
	Ignore    string `yaml:"ignore"`     // list of alerts, or regular expression for whole names of alerts, that do not forbid a reboot; empty: none
	Only      string `yaml:"only"`       // likewise for the only alerts that forbid one; empty: all
	TokenFile string `yaml:"token_file"` // with the bearer token; empty: none
	CAFile    string `yaml:"ca_file"`    // PEM; empty: the system's CAs
}

// Hooks says which programs to run, each with its arguments and without a shell.
type Hooks struct {
	Before  [][]string    `yaml:"before"`  // in order, with the slot held and before the reboot
	After   [][]string    `yaml:"after"`   // in order, when the machine stays up or is back and healthy
	Timeout time.Duration `yaml:"timeout"` // of each program
}

// Health says which checks must pass after a reboot, and for how long.
type Health struct {
	// BootComplete requires that boot-complete.target is active or, if no unit of the machine wants that target, the
	// default target. Then everything has been started.
	BootComplete bool `yaml:"boot_complete"`
	// SystemRunning requires the system state "running": nothing is being started, and no unit has failed.
	SystemRunning bool        `yaml:"system_running"`
	Units         []string    `yaml:"units"` // full names of units that must be active
	HTTP          []HTTPCheck `yaml:"http"`
	TCP           []string    `yaml:"tcp"`  // host:port that must accept connections
	Exec          [][]string  `yaml:"exec"` // programs that must exit with 0; no shell reads them

	Timeout   time.Duration `yaml:"timeout"`    // of each check, at most 2m
	StableFor time.Duration `yaml:"stable_for"` // how long all checks must pass without a break
	Deadline  time.Duration `yaml:"deadline"`   // time after the boot by which that period must have begun; 0: none
}

// HTTPCheck requests one document.
type HTTPCheck struct {
	URL      string `yaml:"url"`
	Status   int    `yaml:"status"`   // required status; 0: any from 200 to 299. Redirects are not followed
	Contains string `yaml:"contains"` // text that must be in the body, which may then have at most 1 MiB
	CAFile   string `yaml:"ca_file"`  // PEM; empty: the system's CAs
}

// Reboot says how this machine reboots.
type Reboot struct {
	Method  Method        `yaml:"method"`
	Command []string      `yaml:"command"`  // program and arguments that reboot the machine; exit status 0: the machine goes down; empty: logind reboots it
	Timeout time.Duration `yaml:"timeout"`  // limit until the shutdown has begun; 1s to 1h
	BackOff time.Duration `yaml:"back_off"` // pause after a failed reboot; at most 30 days
	Reason  string        `yaml:"reason"`   // for operators, replaces the reasons of the triggers; empty: those reasons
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
	Listen string `yaml:"listen"` // host:port for HTTP, such as 127.0.0.1:9104; empty: not served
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
