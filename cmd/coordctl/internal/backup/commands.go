// Package backup implements the commands that save, restore, convert and inspect the files of a store.
package backup

import "github.com/coordd/coordd/cmd/coordctl/internal/cli"

// Commands returns the commands that this package adds to the group "Cluster" of the help.
func Commands() []cli.Command {
	return []cli.Command{
		snapshotCommand,
		backupCommand,
		cli.WithFlags(convertCommand),
		debugCommand,
	}
}
