package main

import (
	"cmp"
	"fmt"
	"os"

	"github.com/spf13/cobra"
	"go.etcd.io/etcd/api/v3/version"

	"github.com/coordd/coordd/cmd/build"
	"github.com/coordd/coordd/cmd/environment"
)

const (
	groupKV      = "kv"
	groupCluster = "cluster"
	groupCoord   = "coordination"
	groupAuth    = "auth"
	groupOther   = "other"
)

func newRootCommand() *cobra.Command {
	s := new(session)
	root := &cobra.Command{
		Use:   "coordctl",
		Short: "Command line client for coordd and etcd",
		Long: `coordctl talks to a coordd or etcd cluster.

Every global flag can also be set in the environment: --dial-timeout is COORDCTL_DIAL_TIMEOUT
or ETCDCTL_DIAL_TIMEOUT. The flag wins over COORDCTL_*, which wins over ETCDCTL_*.

The names of locksmithctl's flags work too: --endpoint, --etcd-cafile, --etcd-certfile, --etcd-keyfile and -o.`,
		Example: `  coordctl put greeting hello
  coordctl get greeting
  coordctl --endpoints 10.0.0.1:2379,10.0.0.2:2379 endpoint status -w table`,
		Version:       build.Version(),
		SilenceErrors: true,
		SilenceUsage:  true,
		PersistentPreRunE: func(cmd *cobra.Command, args []string) error {
			if cmd.Name() == cobra.ShellCompRequestCmd {
				return nil // cobra has not parsed the flags of the line to complete, which override the environment
			}
			err := cmp.Or(cleanNames(cmd, args), s.prepare(cmd, os.Environ()))
			if s.format == "text" { // locksmithctl's name for simple
				s.format = "simple"
			}
			return err
		},
	}
	root.SetFlagErrorFunc(usageError)
	root.SetVersionTemplate("coordctl version: {{.Version}}\nAPI version: " + version.APIVersion + "\n")
	s.bind(root.PersistentFlags())
	completeFlag(root, "write-out", formats...)
	addGroup(root, groupKV, "Keys and leases:",
		newGetCommand(s), newPutCommand(s), newDelCommand(s), newTxnCommand(s),
		newWatchCommand(s), newHistoryCommand(s), newUndoCommand(s), newLeaseCommand(s), newCompactionCommand(s),
		newDuCommand(s), newLimitCommand(s))
	addGroup(root, groupCluster, "Cluster:",
		newEndpointCommand(s), newMemberCommand(s), newMoveLeaderCommand(s), newAlarmCommand(s),
		newDefragCommand(s), newDowngradeCommand(s), newSnapshotCommand(s), newBackupCommand(s), newConvertCommand(s),
		newDebugCommand(s))
	addGroup(root, groupCoord, "Coordination:",
		newLockCommand(s), newElectCommand(s), newRunCommand(s), newSemaphoreCommand(s), newBarrierCommand(s), newLatchCommand(s),
		newLocksCommand(s), newEpochCommand(s))
	addGroup(root, groupAuth, "Users and roles:", newAuthCommand(s), newUserCommand(s), newRoleCommand(s), newTLSSecretsCommand())
	addGroup(root, groupOther, "Other:",
		newPlayCommand(), newMakeMirrorCommand(s), newCheckCommand(s), newOptionsCommand(), newCompletionCommand(), newVersionCommand(s))
	root.SetHelpCommandGroupID(groupOther)
	s.completeArguments(root)
	environment.Spellings(root)
	s.failEarly(root)
	return root
}

func addGroup(root *cobra.Command, id, title string, commands ...*cobra.Command) {
	root.AddGroup(&cobra.Group{ID: id, Title: title})
	for _, c := range commands {
		c.GroupID = id
		root.AddCommand(c)
	}
}

// completeFlag registers fixed values for a flag's shell completion.
func completeFlag(cmd *cobra.Command, flag string, values ...string) {
	if err := cmd.RegisterFlagCompletionFunc(flag, cobra.FixedCompletions(values, cobra.ShellCompDirectiveNoFileComp)); err != nil {
		panic(fmt.Sprintf("coordctl: completion of --%s: %v", flag, err))
	}
}

func newOptionsCommand() *cobra.Command {
	return &cobra.Command{
		Use:         "options",
		Short:       "Print the global flags",
		Example:     `  coordctl options`,
		Annotations: map[string]string{offline: "yes"},
		Args:        noArguments,
		RunE: func(cmd *cobra.Command, _ []string) error {
			_, err := fmt.Fprintf(cmd.OutOrStdout(), "The following options can be passed to any command:\n\n%s", cmd.Root().PersistentFlags().FlagUsages())
			return err
		},
	}
}
