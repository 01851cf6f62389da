package slots

import "github.com/coordd/coordd/recipes/input"

// This file writes the commands that messages tell an operator to run. People paste them into a shell, and machines choose
// their own names, so each name must stay one word.

// Locksmithctl returns a command of locksmithctl whose last argument is a name.
func Locksmithctl(words, name string) string {
	return "locksmithctl " + words + " " + input.ShellOperand(name)
}

// ForgetCommand returns the command after which nobody waits for a machine.
func ForgetCommand(group, machine string) string {
	return Locksmithctl("--group "+input.ShellWord(group)+" forget", machine)
}

// GiveUpCommand returns the command that skips a machine in its rollouts, releases its slots, and forgets it.
func GiveUpCommand(group, machine string) string {
	return Locksmithctl("--group "+input.ShellWord(group)+" forget --force", machine)
}

// UnlockCommand returns the command that releases the slot of a machine. Pass its host name if that is known, and else its ID.
func UnlockCommand(group, machine string) string {
	return Locksmithctl("--group "+input.ShellWord(group)+" unlock", machine)
}
