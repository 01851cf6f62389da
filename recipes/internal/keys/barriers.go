package keys

import (
	"fmt"

	"go.etcd.io/etcd/api/v3/mvccpb"
)

// Closed is the key of a barrier. The barrier is closed while it has a value, a ClosedValue.
const Closed = "/closed"

// The keys of a double barrier.
const (
	Round     = "/round" // of the round that parties now enter; the value is the number of parties
	RoundsDir = "/g/"    // has a RoundDir for each round that is not over
)

// These follow a RoundDir.
const (
	PartiesDir = "m/"
	Outcome    = "outcome"
)

// The values of Outcome. A round gets at most one: the transaction that writes it deletes the key Round that it compares.
const (
	RoundReady  = "ready"
	RoundBroken = "broken"
)

// The keys of a latch.
const (
	Count   = "/count"
	DoneDir = "/d/" // the escaped ID of an operation follows
)

// RoundDir returns the directory of a round, with its last slash. generation is the create revision of its key Round.
func RoundDir(path string, generation int64) string {
	return fmt.Sprintf("%s%s%016x/", path, RoundsDir, generation)
}

// Entered returns how many parties have entered a round. Each puts the key Round again, after the put that has created it.
func Entered(round *mvccpb.KeyValue) int64 { return round.GetVersion() - 1 }
