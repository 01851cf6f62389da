package control

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"slices"
	"time"

	"github.com/coordd/coordd/locksmith/config"
	"github.com/coordd/coordd/locksmith/internal/pipeline/rules"
)

// Settings are those settings of an agent that other programs on its machine follow.
type Settings struct {
	Store    config.Store   `json:"store"`              // without its password, which is never encoded
	Password string         `json:"password,omitempty"` // "": there is none, it is in a file, or this user may not know it
	Machine  config.Machine `json:"machine"`
	Quorum   bool           `json:"quorum"`          // blockers.quorum
	Rules    *Rules         `json:"rules,omitempty"` // agents of earlier releases send none; Find then reads the files

	// GapEnd is when the agent last found the store away, full or restored. A command is too young to know.
	GapEnd time.Time `json:"gap_end,omitzero"`

	// TakesReboots says that the running agent answers POST /reboot. Only the locksmithctl of release e50cfaa0 reads it.
	TakesReboots bool `json:"takes_reboots,omitempty"`

	Source Source `json:"-"`
}

// Rules is what commands need to know before they take the machine down.
type Rules struct {
	Window   config.Window `json:"window"`
	Obey     []rules.Rule  `json:"obey,omitempty"`
	HasHooks bool          `json:"has_hooks,omitempty"` // before a reboot

	StableFor time.Duration `json:"stable_for,omitempty"` // of the health checks
}

// Source is where [Find] has found the settings.
type Source int

// The sources.
const (
	FromDefaults Source = iota // the machine has no agent
	FromFiles                  // the agent does not run, or does not answer
	FromAgent
)

// SettingsOf returns the shared part of a configuration.
func SettingsOf(c *config.Config) Settings {
	s := Settings{Store: c.Store, Password: string(c.Store.Password), Machine: c.Machine, Quorum: c.Blockers.Quorum}
	s.Store.Password = ""
	s.Rules = &Rules{Window: c.Window, Obey: c.Commands.Obeyed(), HasHooks: len(c.HooksOf("before")) > 0}
	s.Rules.StableFor = c.Health.StableFor
	return s
}

// settingsTimeout limits the wait for an agent that is frozen.
const settingsTimeout = 3 * time.Second

// Find returns the settings of the machine's agent. It asks the running agent, because only that knows its flags, its
// environment and its last valid settings. Without an answer it reads the files. With an error it returns what it could
// read, or the defaults.
func Find(ctx context.Context, in config.Input) (Settings, error) {
	ctx, cancel := context.WithTimeout(ctx, settingsTimeout)
	defer cancel()
	running := Settings{Source: FromAgent}
	files, err := read(in)
	if call(ctx, in.Environ, PrivateSocket, http.MethodGet, "/settings", &running) == nil {
		running.Rules = cmp.Or(running.Rules, files.Rules)
		return running, nil
	}
	if call(ctx, in.Environ, PublicSocket, http.MethodGet, "/settings", &running) != nil {
		return files, err
	}
	running.Rules = cmp.Or(running.Rules, files.Rules)
	if files.Store.Username == running.Store.Username && slices.Equal(files.Store.Endpoints, running.Store.Endpoints) {
		running.Password = files.Password // this user may read it
	}
	return running, nil
}

func read(in config.Input) (Settings, error) {
	loaded, err := config.Load(in)
	if err != nil {
		var c config.Config
		c.Defaults()
		return SettingsOf(&c), err
	}
	s := SettingsOf(&loaded.Config)
	if len(loaded.Files) > 0 || len(loaded.Origins) > 0 {
		s.Source = FromFiles
	}
	if loaded.Forbidden != "" {
		return s, errors.New("this user cannot read " + loaded.Forbidden)
	}
	return s, nil
}
