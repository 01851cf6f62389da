// Package action makes the requests of the commands that take a machine or a unit down: lock, reboot and restart.
// They need no agent, and follow its settings if there is one. reboot leaves the drain and the reboot to a running agent.
package action

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/locksmith/config"
	"github.com/coordd/coordd/locksmith/internal/control"
	"github.com/coordd/coordd/locksmith/internal/host/statedir"
	"github.com/coordd/coordd/locksmith/internal/pipeline"
	"github.com/coordd/coordd/locksmith/internal/pipeline/admission"
	"github.com/coordd/coordd/locksmith/internal/pipeline/health"
	"github.com/coordd/coordd/locksmith/internal/pipeline/quorum"
	"github.com/coordd/coordd/locksmith/internal/pipeline/rules"
	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/internal/window"
	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/locksmith/rollout"
	"github.com/coordd/coordd/locksmith/slots"
)

// Machine is the machine on which a command runs. [Find] sets the fields about its agent, and the command sets the others.
type Machine struct {
	Store         *clientv3.Client
	Prefix        string
	IsPrefixGiven bool          // by the caller, and not by the agent
	Group         *slots.Group  // in which the command takes its slot
	Timeout       time.Duration // of one exchange with the store
	DryRun        bool          // Group writes nothing, and nothing goes down
	Force         bool          // see [rules.Way.CanForce]

	Agent    control.Settings
	AgentErr error        // why Agent is incomplete
	Input    config.Input // of the agent's settings
	StateDir statedir.Dir // of the agent
	Logind   Logind       // nil: that of this host

	Warn   func(text string)
	Report func(text string) // the progress of the agent
}

// Find asks the running agent for its settings, or else reads its files. After an error, which is in AgentErr, the machine
// has the settings that could be read.
func Find(ctx context.Context, environ []string) *Machine {
	m := &Machine{Input: config.Input{Environ: environ}, StateDir: statedir.Default}
	m.Agent, m.AgentErr = control.Find(ctx, m.Input)
	return m
}

// HasSettings reports whether an agent runs on the machine, or has files or variables there.
func (m *Machine) HasSettings() bool { return m.Agent.Source != control.FromDefaults }

// identify sets what the machine knows about itself.
func (m *Machine) identify(r *slots.Request) (err error) {
	own := &m.Agent.Machine
	r.Hostname, r.Zone, r.Stage = m.hostname(), cmp.Or(r.Zone, own.Zone), own.Stage
	if r.ID, err = own.ReadID(); err == nil {
		r.BootID, err = config.ReadID(own.BootIDFile)
	}
	return err
}

// hostname returns the name of this machine, as its agent has it. It may be empty.
func (m *Machine) hostname() string {
	name, _ := os.Hostname()
	return cmp.Or(m.Agent.Machine.Hostname, name)
}

// copyAgentStatus copies the location of the machine from the status of its agent, if the agent is
// alive: the limits of zones and of the store's members depend on it. It also copies the host
// name and the boot id, by which the agent recognizes its slot. After a soft reboot, the
// agent's boot id has a suffix.
func copyAgentStatus(ctx context.Context, g *slots.Group, r *slots.Request) error {
	a, alive, err := g.StatusOf(ctx, r.ID)
	isClone := r.BootID != "" && a.BootID != "" && !strings.HasPrefix(a.BootID, r.BootID)
	if alive && err == nil && !isClone {
		r.Hostname = cmp.Or(a.Hostname, r.Hostname)
		r.Zone, r.Stage, r.Priority, r.Member = a.Zone, a.Stage, a.Priority, a.Member
		r.Kernel, r.RunningKernel, r.Distribution = a.NextKernel, a.Kernel, a.Distribution
		if r.BootID != "" {
			r.BootID = cmp.Or(a.BootID, r.BootID)
		}
	}
	return err
}

// newPipeline returns the pipeline of a request, with the rules that the store has.
func (m *Machine) newPipeline(way rules.Way, want slots.Request) *pipeline.Pipeline {
	want.Group = m.Group.Name()
	m.Group.Continuity().Inherit(m.Agent.GapEnd)
	return &pipeline.Pipeline{
		Request:   admission.Request{SlotRequest: want, Way: way, Obey: m.Agent.Rules.Obey, IsForced: m.Force},
		Admission: admission.Controller{Group: m.Group, Binding: rollout.NewStore(m.Store, m.Prefix).Binding},
	}
}

// addOwnRules adds the rules in the settings of this machine, and those of its services.
func (m *Machine) addOwnRules(p *pipeline.Pipeline) (err error) {
	p.Admission.Candidates = control.Candidates(m.Input.Environ)
	if !m.HasSettings() {
		if m.Agent.Quorum && p.Request.Way != rules.Restart && !m.Force { // a member's machine needs no agent
			m.addQuorum(p, quorum.Guard{})
		}
		return nil
	}
	p.Request.Group = m.Agent.Machine.Group // its rollouts are there, whichever slot the command takes
	c := &p.Admission
	c.Blocks = control.Checks{Input: m.Input}.Blocks
	c.Examine = func(ctx context.Context) health.Verdict {
		return health.Examine(ctx, m.Agent.Rules.StableFor, control.Checks{Input: m.Input}.Health)
	}
	if m.Agent.Quorum {
		m.addQuorum(p, quorum.Guard{Setting: m.Agent.Machine.StoreMember})
	}
	c.Schedule, err = window.New(m.Agent.Rules.Window, p.Request.ID, time.Local)
	return err
}

func (m *Machine) addQuorum(p *pipeline.Pipeline, guard quorum.Guard) {
	guard.Store, guard.Prefix, guard.Machine = m.Store, m.Prefix, p.Request.SlotRequest
	if p.Request.Treats(rules.Quorum) == rules.Warns {
		guard.Timeout = admission.WarningTimeout
	}
	p.Admission.Quorum = guard.Check
}

// warnOf tells which rules a command passes, and how to make it obey them.
func (m *Machine) warnOf(passed reason.List) {
	var names []string
	for _, why := range passed {
		rule := string(rules.Of(why.Code))
		if rule == "" {
			m.Warn(line.Printable(why.String()))
			continue
		}
		m.Warn(fmt.Sprintf("ignoring the rule %s: %s", rule, line.Printable(why.String())))
		if !m.Force && !slices.Contains(names, rule) {
			names = append(names, rule)
		}
	}
	if len(names) > 0 {
		m.Warn(fmt.Sprintf("to make this command obey, give locksmithd on this machine the setting commands: {obey: [%s]}", strings.Join(names, ", ")))
	}
}
