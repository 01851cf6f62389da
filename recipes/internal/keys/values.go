package keys

import (
	"encoding/json"
	"fmt"
	"strconv"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
)

// Holder is the stored form of recipes.Holder, which documents the fields. Each converts to the other.
type Holder struct {
	Host        string    `json:"host"`
	PID         int       `json:"pid"`
	Identity    string    `json:"identity"`
	Reason      string    `json:"reason,omitempty"`
	Since       time.Time `json:"since"`
	Weight      int64     `json:"weight,omitempty"`
	Limit       int64     `json:"limit,omitempty"`
	Slots       string    `json:"slots,omitempty"`
	Item        string    `json:"item,omitempty"`
	BothLayouts bool      `json:"both_layouts,omitempty"`
}

// ParseHolder returns as much of a holder as it can read: the result is only for people.
func ParseHolder(value []byte) *Holder {
	holder := new(Holder)
	_ = json.Unmarshal(value, holder)
	return holder
}

// String returns h as one line of JSON.
func (h Holder) String() string { return JSON(h) }

// JSON encodes a value of ours, which always marshals, as one line.
func JSON(v any) string {
	text, err := json.Marshal(v)
	if err != nil {
		panic("recipes: it does not marshal: " + err.Error())
	}
	return string(text)
}

// EntryValue is the value of a lock's entry, and of a candidate's key with AboutSuffix.
//
// For an entry in both layouts, it says what the deletion of the key below <name>/ means. It never has both of these:
//
//	both_layouts  The lock has ended, and the next waiter deletes the entry. That is the rule for a hold that shows
//	              etcd's key, because its client releases by deleting that key. Earlier releases know only this rule.
//	mirrored      The lock continues, but no longer excludes etcd's tools. The mirror is not written again: it would
//	              queue behind the keys that wait for this lock.
type EntryValue struct {
	Holder
	Mirrored bool      `json:"mirrored,omitempty"`
	Pending  bool      `json:"pending,omitempty"` // the candidate has the holder's key, but still waits for etcd's candidates
	Due      time.Time `json:"due,omitzero"`      // of the start of a scheduled job
	Shards   int       `json:"shards,omitempty"`  // the count of a worker of Share
}

// ParseEntryValue returns the zero EntryValue for a value that no recipe has written.
func ParseEntryValue(text string) EntryValue {
	var value EntryValue
	if err := json.Unmarshal([]byte(text), &value); err != nil {
		return EntryValue{}
	}
	return value
}

// HasMirror reports whether the entry was put with a key in etcd's layout.
func (v EntryValue) HasMirror() bool { return v.BothLayouts || v.Mirrored }

// IsPending reports whether a key with AboutSuffix, which may be nil, is that of a pending candidate.
func IsPending(about *mvccpb.KeyValue) bool { return ParseEntryValue(string(about.GetValue())).Pending }

// Evicted is the value of a tombstone if somebody has broken the hold. Other tombstones are empty, or come from HeldValue.
const Evicted = "evicted"

const heldPrefix = "held "

// HeldValue returns the value of a tombstone that replaces the intact hold with this create revision.
func HeldValue(revision int64) string { return heldPrefix + strconv.FormatInt(revision, 10) }

// HeldRevision returns the revision in a value of HeldValue, and 0 for any other value.
func HeldRevision(tombstone string) int64 {
	digits, isHeld := strings.CutPrefix(tombstone, heldPrefix)
	if !isHeld {
		return 0
	}

	revision, err := strconv.ParseInt(digits, 10, 64)
	if err != nil {
		return 0
	}
	return revision
}

// ClosedValue is the value of a closed barrier.
type ClosedValue struct {
	Attempt string          `json:"attempt"` // unique for each call that closes it
	Holder  json.RawMessage `json:"holder"`
}

// PartyValue is the value of a party in a round.
type PartyValue struct {
	Holder
	Confirms bool `json:"confirms,omitempty"` // earlier releases do not set it
}

// ParsePartyValue returns the zero PartyValue for a value that no recipe has written.
func ParsePartyValue(kv *mvccpb.KeyValue) PartyValue {
	var value PartyValue
	if err := json.Unmarshal(kv.Value, &value); err != nil {
		return PartyValue{}
	}
	return value
}

// ConfirmedVersion returns the version from which the party's key counts as confirmed.
func (v PartyValue) ConfirmedVersion() int64 {
	if v.Confirms {
		return 2
	}
	return 1
}

// The largest values of the keys Limit and Count.
const (
	MaxLimit = 1 << 30
	MaxCount = 10_000
)

// ParseLimit returns the number in a semaphore's key Limit.
func ParseLimit(kv *mvccpb.KeyValue) (int64, error) {
	limit, err := strconv.ParseInt(string(kv.Value), 10, 64)
	if err != nil || limit < 0 || limit > MaxLimit {
		return 0, fmt.Errorf("recipes: semaphore limit %q in %s is no number from 0 to %d", kv.Value, kv.Key, MaxLimit)
	}
	return limit, nil
}

// ParseCount returns the number in a latch's key Count.
func ParseCount(kv *mvccpb.KeyValue) (int, error) {
	count, err := strconv.Atoi(string(kv.GetValue()))
	if err != nil || count < 1 || count > MaxCount {
		return 0, fmt.Errorf("value of %s: %.40q is no number from 1 to %d", kv.GetKey(), kv.GetValue(), MaxCount)
	}
	return count, nil
}
