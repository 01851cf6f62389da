package main

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/coordd/coordd/cmd/internal/environment"
	"github.com/coordd/coordd/cmd/internal/variables"
	"github.com/coordd/coordd/locksmith/config"
)

// variablePrefixes begin the variables that set flags. The first takes precedence; 'member add' prints etcd's names.
var variablePrefixes = []string{"COORDD_", "ETCD_"}

// newCheckVariablesCommand returns the hidden command that our units run before their program. They run it as root, because only
// systemd has to be able to read their file of variables.
func newCheckVariablesCommand() *cobra.Command {
	return &cobra.Command{
		Use:    "__check-variables FILE",
		Hidden: true,
		Args:   cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			isSetting := func(name string) bool { return isMemberVariable(cmd.Root().Flags(), name) || isBackupVariable(name) }
			return config.CheckUnitVariables(args[0], isSetting, os.Environ())
		},
	}
}

// newCheckBackupCommand returns the hidden command that refuses misspelled settings of coordd-backup.service: in its file, in its
// environment, and among further names. The package and the playbook run it too, so that they do not stop a backup that could
// not start again.
func newCheckBackupCommand() *cobra.Command {
	var pid int
	cmd := &cobra.Command{
		Use:    "__check-backup FILE [NAME...]",
		Hidden: true,
		Args:   cobra.MinimumNArgs(1),
		RunE: func(_ *cobra.Command, args []string) error {
			environ := os.Environ()
			if pid != 0 {
				text, err := os.ReadFile(fmt.Sprintf("/proc/%d/environ", pid))
				if err != nil {
					return err
				}
				environ = strings.Split(string(text), "\x00")
			}
			return checkBackup(args[0], environ, args[1:])
		},
	}
	cmd.Flags().IntVar(&pid, "pid", 0, "process of the running backup, whose environment shows the drop-ins")
	return cmd
}

func checkBackup(path string, environ, names []string) error {
	settings := slices.DeleteFunc(variables.Listed(""), func(name string) bool { return !isBackupVariable(name) })
	unknown := variables.CheckFile(path, settings)
	if unknown == nil { // the environment repeats the mistakes of the file
		unknown = variables.CheckEnvironment(environ, settings)
	}

	errs := []error{unknown, config.CheckFileName(path, environ, "coordd-backup")}
	for _, name := range names {
		errs = append(errs, variables.CheckName(name, settings))
	}
	return errors.Join(errs...)
}

// memberVariables returns the variables of the flags that a member's help shows.
func memberVariables(flags *pflag.FlagSet) (names []string) {
	for _, prefix := range variablePrefixes {
		names = append(names, variables.Of(flags, prefix)...)
	}
	return names
}

func isMemberVariable(flags *pflag.FlagSet, name string) bool {
	return slices.ContainsFunc(variablePrefixes, func(prefix string) bool { return environment.Flag(flags, prefix, name) != nil })
}

// isBackupVariable reports whether a variable is a setting of coordd-backup.service or coordd-upload.service.
func isBackupVariable(name string) bool {
	return name == "BACKUP_KEEP" || strings.HasPrefix(name, "COORDCTL_")
}
