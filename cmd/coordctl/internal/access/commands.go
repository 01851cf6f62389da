// Package access implements the commands for the cluster's secret, users and roles, and defines the built-in roles.
package access

import "github.com/coordd/coordd/cmd/coordctl/internal/cli"

// Commands returns the commands that this package adds to the group "Users and roles" of the help.
func Commands() []cli.Command {
	return []cli.Command{
		secretCommand,
		authCommand,
		userCommand,
		roleCommand,
		cli.WithFlags(tlsSecretsCommand),
	}
}
