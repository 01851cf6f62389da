package slots

import "time"

// Updates is what an agent knows about the package updates of its machine. It is part of the [Status] and of the entry in the list,
// so it is small and comparable, and changes only with an update. Agents of release e50cfaa0 report the zero value.
type Updates struct {
	// LastComplete is the last update that has installed all that was not kept back on purpose, and after which the machine has
	// passed its checks.
	LastComplete Occurrence `json:"last_complete,omitzero"`

	// These describe the last update, complete or not. The texts name a few packages, and count the rest.
	HasFailed bool   `json:"failed,omitempty"`
	LeftOut   string `json:"left_out,omitempty"`  // updates that could not be installed
	KeptBack  string `json:"kept_back,omitempty"` // updates that holds, pins, excludes or phasing have kept back
}

// Occurrence says whether something has happened, and when. In the zero value, nobody has recorded that.
type Occurrence struct {
	Known Knowledge `json:"known"`
	At    time.Time `json:"at,omitzero"` // in UTC; only with [KnownTime]
}

// Knowledge is what is known about an [Occurrence].
type Knowledge string

// The values of [Knowledge].
const (
	KnownTime  Knowledge = "time"    // it has happened, at a known time
	KnownNever Knowledge = "never"   // it has not happened
	NotKnown   Knowledge = "unknown" // it may have happened
)

// OccurredAt returns the occurrence at a time.
func OccurredAt(t time.Time) Occurrence { return Occurrence{KnownTime, t.UTC()} }
