package app

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/coordd/coordd/locksmith/action"
	"github.com/coordd/coordd/locksmith/config"
	"github.com/coordd/coordd/locksmith/internal/control"
	"github.com/coordd/coordd/locksmith/internal/host/statedir"
	"github.com/coordd/coordd/locksmith/setting"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/recipes/credentials"
)

// Machine is the machine on which a command runs. Its fields tell the settings of its agent, or the defaults.
type Machine struct {
	HasSettings bool // an agent runs, or has files or variables
	Group       string
	Prefix      string
	Endpoints   []string
	Timeout     time.Duration // of one exchange with the store

	agent    control.Settings
	agentErr error // why agent is incomplete
	input    config.Input
	stateDir statedir.Dir
}

// FindMachine asks the running agent for its settings, or else reads its files. With an error it returns what it could read.
func FindMachine(ctx context.Context, environ []string) (*Machine, error) {
	in := config.Input{Environ: environ}
	found, err := control.Find(ctx, in)
	return &Machine{
		HasSettings: found.Source != control.FromDefaults, Group: found.Machine.Group,
		Prefix: found.Store.Prefix, Endpoints: found.Store.Endpoints, Timeout: found.Store.Timeout,
		agent: found, agentErr: err, input: in, stateDir: statedir.Default,
	}, err
}

// ID returns the id of the machine, as its agent has it.
func (m *Machine) ID() (string, error) { return m.agent.Machine.ReadID() }

// CompleteLogin adds the agent's credentials to c, where that is safe. withheld says why it has left them out.
// If c has a folder or a secret of its own, it finds their endpoints instead, unless hasEndpoints says that the user has given some.
func (m *Machine) CompleteLogin(c *slots.ClientConfig, hasEndpoints bool) (withheld string, err error) {
	store := &m.agent.Store
	isOther := func(endpoint string) bool { return !slices.ContainsFunc(store.Endpoints, sameEndpoint(endpoint)) }
	switch {
	case c.Credentials != "" || c.SecretFile != "":
		err = m.useOwnAccess(c, hasEndpoints)
	case store.IsProtected():
		withheld = m.useAgentsAccess(c)
	case !slices.ContainsFunc(c.Endpoints, isOther):
		withheld = m.useCredentials(c)
	case store.Username != "" || store.CertFile != "":
		withheld = "The credentials of locksmithd are only for its endpoints: " + strings.Join(store.Endpoints, ", ") + "."
	}
	return withheld, err
}

// useOwnAccess finds the endpoints for --credentials or --secret-file.
func (m *Machine) useOwnAccess(c *slots.ClientConfig, hasEndpoints bool) error {
	store := &m.agent.Store
	switch {
	case hasEndpoints:
	case c.Credentials != "":
		folder, err := credentials.Read(c.Credentials)
		if err != nil {
			return err
		}
		c.Endpoints = folder.Endpoints
	case store.SecretFile == c.SecretFile:
		c.Endpoints = store.Endpoints
	default:
		c.Endpoints = []string{config.LocalMember}
	}
	return nil
}

// useAgentsAccess takes the agent's folder or secret, unless flags describe another store. They are safe for any endpoint,
// because they accept only members of their own cluster.
func (m *Machine) useAgentsAccess(c *slots.ClientConfig) (withheld string) {
	store := &m.agent.Store
	switch path := cmp.Or(store.Credentials, store.SecretFile); {
	case setting.HasPlain(c.Endpoints):
		return path + " is not used, because an endpoint begins with http://."
	case c.CAFile != "" || c.CertFile != "":
		return path + " is not used, because a CA or a certificate is given."
	}

	c.Credentials, c.SecretFile = store.Credentials, store.SecretFile
	if c.Username == "" && c.Password == "" && m.agent.Password != "" {
		c.Username, c.Password = store.Username, m.agent.Password
	}
	return ""
}

func sameEndpoint(a string) func(string) bool {
	return func(b string) bool { return strings.TrimSuffix(a, "/") == strings.TrimSuffix(b, "/") }
}

// useCredentials adds those credentials of the agent that this user may read. A caller that gives a certificate or a user
// acts as that, so the agent's user is not added then.
func (m *Machine) useCredentials(c *slots.ClientConfig) (withheld string) {
	store := m.agent.Store
	const forbidden = "This user cannot read the credentials of locksmithd: run this as root, or give your own."
	c.CAFile = cmp.Or(c.CAFile, store.CAFile)
	if c.CertFile != "" || c.KeyFile != "" {
		return withheld
	}
	if setting.IsReadable(store.CertFile) && setting.IsReadable(store.KeyFile) {
		c.CertFile, c.KeyFile = store.CertFile, store.KeyFile
	} else if store.CertFile != "" {
		withheld = forbidden
	}
	if store.Username == "" || c.Username != "" && c.Username != store.Username {
		return withheld
	}
	store.Password = config.Secret(m.agent.Password)
	ofAgent, _ := store.ClientConfig() // after an error it has no password
	if c.Password = cmp.Or(c.Password, ofAgent.Password); c.Password != "" {
		c.Username = store.Username
	} else {
		withheld = forbidden
	}
	return withheld
}

// through returns the machine for the commands that take it down.
func (m *Machine) through(c *Client) *action.Machine {
	return &action.Machine{
		Store: c.Store, Prefix: c.Prefix, Group: c.Group, Timeout: c.Timeout, DryRun: c.DryRun, Force: c.Force,
		Agent: m.agent, AgentErr: m.agentErr, Input: m.input, StateDir: m.stateDir,
		Warn:   func(text string) { c.warn("%s", text) },
		Report: func(text string) { fmt.Fprintln(c.Notes, text) },
	}
}
