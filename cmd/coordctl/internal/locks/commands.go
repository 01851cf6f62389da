// Package locks implements the commands for locks, elections, semaphores, barriers, latches, jobs and fencing, on top of package recipes.
package locks

import "github.com/coordd/coordd/cmd/coordctl/internal/cli"

// Commands returns the commands that this package adds to the group "Coordination" of the help.
func Commands() []cli.Command {
	return []cli.Command{
		cli.WithFlags(lockCommand),
		cli.WithFlags(electCommand),
		cli.WithFlags(runCommand),
		semaphoreCommand(),
		barrierCommand,
		latchCommand(),
		cli.WithFlags(locksCommand),
		jobsCommand,
		epochCommand,
		fenceCommand,
	}
}
