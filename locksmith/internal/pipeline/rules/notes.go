package rules

// QuorumIsOff is the note in the status of an agent whose settings turn off the rule for the store's quorum.
// Unlike other notes, it never explains why a machine waits.
const QuorumIsOff = "blockers.quorum is false, so a reboot or restart can cost the store its quorum; " +
	"remove that setting once the store has three voters"
