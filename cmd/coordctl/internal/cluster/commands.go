// Package cluster implements the commands that show, test and change the members of a running cluster.
package cluster

import "github.com/coordd/coordd/cmd/coordctl/internal/cli"

// Commands returns the commands that this package adds to the group "Cluster" of the help.
func Commands() []cli.Command {
	return []cli.Command{
		cli.WithFlags(statusCommand),
		cli.WithFlags(endpointCommand),
		cli.WithFlags(consoleCommand),
		memberCommand,
		moveLeaderCommand,
		alarmCommand,
		cli.WithFlags(defragCommand),
		downgradeCommand,
	}
}
