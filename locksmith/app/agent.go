package app

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"

	"github.com/coordd/coordd/locksmith/config"
	"github.com/coordd/coordd/locksmith/daemon"
)

// Agent is the reboot agent of this machine, with the sources of its settings.
type Agent struct {
	Environ []string // NAME=value
	File    string   // read instead of the usual file and its drop-ins; "": read those

	overrides []config.Override
}

// SettingFlag is a setting that has a flag of its own.
type SettingFlag struct {
	Name, Setting, Help string
}

// SettingFlags returns all of them, in the order of the help.
func SettingFlags() (flags []SettingFlag) {
	for _, a := range config.Aliases {
		flags = append(flags, SettingFlag{a.Name, a.Setting, a.Help})
	}
	return flags
}

// Set overrides a setting such as store.endpoints. Messages about it name its origin, such as --endpoints.
func (a *Agent) Set(setting, value, origin string) {
	a.overrides = append(a.overrides, config.Override{Setting: setting, Value: value, Origin: origin})
}

func (a *Agent) input() config.Input {
	return config.Input{Environ: a.Environ, File: a.File, Flags: a.overrides}
}

// Run runs the agent until the reboot is in progress or ctx ends. It opens the log once it has read valid settings.
func (a *Agent) Run(ctx context.Context, version string, openLog func() (*slog.Logger, error)) error {
	loaded, err := config.Load(a.input())
	if err != nil {
		return err
	}
	log, err := openLog()
	if err != nil {
		return err
	}
	for _, warning := range loaded.Warnings {
		log.Warn(warning)
	}
	return daemon.Run(ctx, a.input(), loaded, version, log)
}

// ShowSettings writes all settings with their sources to out, and warnings to notes. A format other than yaml and json
// is [errors.ErrUnsupported].
func (a *Agent) ShowSettings(format string, out, notes io.Writer) error {
	loaded, err := config.Load(a.input())
	if err != nil {
		return err
	}
	for _, warning := range loaded.Warnings {
		fmt.Fprintln(notes, "Warning:", warning)
	}
	switch format {
	case "yaml":
		return loaded.WriteYAML(out)
	case "json":
		return loaded.WriteJSON(out)
	}
	return errors.ErrUnsupported
}

// Check writes what the agent would do now. It asks the running agent, unless there is none or a setting is overridden.
func (a *Agent) Check(ctx context.Context, out, notes io.Writer) error {
	return daemon.Check(ctx, a.input(), out, notes)
}

// Reload makes the running agent read its settings now, and writes its answer.
func (a *Agent) Reload(ctx context.Context, out io.Writer) error {
	return daemon.Reload(ctx, a.input(), out)
}

// TestNotification sends a message to the webhook. Like Check, it prefers the running agent.
func (a *Agent) TestNotification(ctx context.Context, out io.Writer) error {
	return daemon.TestNotification(ctx, a.input(), out)
}
