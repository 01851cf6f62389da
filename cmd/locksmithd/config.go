package main

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/coordd/coordd/locksmith/config"
)

// withSettings lets a command run with the sources of the settings. It adds --config, --set, and a flag for each common setting.
func withSettings(cmd *cobra.Command, environ []string, run func(*cobra.Command, config.Input) error) *cobra.Command {
	in, f := config.Input{Environ: environ}, cmd.Flags()
	cmd.Args = cobra.NoArgs
	cmd.RunE = func(cmd *cobra.Command, _ []string) error { return run(cmd, in) }
	f.SortFlags = false
	set := func(setting, value, origin string) error {
		in.Flags = append(in.Flags, config.Override{Setting: setting, Value: value, Origin: origin})
		return nil
	}
	f.StringVar(&in.File, "config", "", "file to read instead of /etc/locksmith/locksmithd.yaml and its drop-ins")
	f.Func("set", "any setting, such as poll=5s or store.endpoints=http://a:2379,http://b:2379; can be repeated", func(text string) error {
		setting, value, ok := strings.Cut(text, "=")
		if !ok {
			return fmt.Errorf("%q must be setting=value, such as poll=5s", text)
		}
		return set(setting, value, "--set")
	})
	for _, s := range config.Aliases {
		f.Func(s.Name, s.Help+" ("+s.Setting+")", func(text string) error { return set(s.Setting, text, "--"+s.Name) })
	}
	return cmd
}

// newConfigCommand shows the configuration with which the agent would run.
func newConfigCommand(environ []string) *cobra.Command {
	var output string
	cmd := withSettings(&cobra.Command{
		Use:   "config",
		Short: "Show all settings, and where each comes from",
		Long: `config reads files, environment and flags like the agent, and prints each setting with its source.
It reports all invalid settings and then fails. It hides passwords. The agent can read the output
as a configuration file.

The setting store.ca_file is LOCKSMITHD_STORE_CA_FILE in the environment and --set store.ca_file=… as a
flag. There, write a list as a,b or [a, b]; a command is split at spaces.`,
		Example: `  locksmithd config
  locksmithd config --output json
  locksmithd config --config new.yaml    # check a file`,
	}, environ, func(cmd *cobra.Command, in config.Input) error { return showSettings(cmd, in, output) })
	cmd.Flags().StringVar(&output, "output", "yaml", "yaml or json")
	return cmd
}

// showSettings prints all settings with their sources.
func showSettings(cmd *cobra.Command, in config.Input, format string) error {
	loaded, err := config.Load(in)
	if err != nil {
		return err
	}
	for _, warning := range loaded.Warnings {
		fmt.Fprintln(cmd.ErrOrStderr(), "Warning:", warning)
	}

	switch format {
	case "yaml":
		return loaded.WriteYAML(cmd.OutOrStdout())
	case "json":
		return loaded.WriteJSON(cmd.OutOrStdout())
	}
	return fmt.Errorf("locksmithd: --output: %q must be yaml or json", format)
}
