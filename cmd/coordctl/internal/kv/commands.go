// Package kv implements the commands for keys, their history, their space and their leases.
package kv

import "github.com/coordd/coordd/cmd/coordctl/internal/cli"

// Commands returns the commands that this package adds to the group "Keys and leases" of the help.
func Commands() []cli.Command {
	return []cli.Command{
		cli.WithFlags(getCommand),
		cli.WithFlags(putCommand),
		cli.WithFlags(delCommand),
		cli.WithFlags(txnCommand),
		cli.WithFlags(watchCommand),
		cli.WithFlags(historyCommand),
		cli.WithFlags(undoCommand),
		leaseCommand(),
		cli.WithFlags(compactionCommand),
		retentionCommand,
		cli.WithFlags(duCommand),
		cli.WithFlags(limitCommand),
	}
}
