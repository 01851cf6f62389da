package slots

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// This file lets the original locksmith of CoreOS share the slots. That program reads one JSON value for each group, such as
// {"semaphore":0,"max":1,"holders":["a"]}, changes it, and writes it back with a compare-and-swap on its index, the version number
// of the v2 API. No such value is stored here: Read computes it from the slots, and Swap turns a new one into writes.

// Semaphores presents the slots of each group as the semaphore that the locksmith of CoreOS and
// Flatcar keeps in a node of etcd's v2 API. It translates each swap of that value into its meaning:
// a slot taken, a slot released, or a new limit. So the machines of both programs share the same
// slots and rules. The group "" is DefaultGroup. The methods may be called concurrently.
type Semaphores struct {
	Client *clientv3.Client // only its KV is used
}

const (
	// SemaphoreKeys is the prefix of all keys whose changes may change a semaphore.
	SemaphoreKeys = DefaultPrefix + "/slots/"
	// takenByV2 marks the slots that were taken through the v2 API, and the history of those released through it.
	takenByV2  = "locksmith-v2"
	maxSwapped = 60 // holders that one swap adds and removes: an etcd transaction can have 128 operations
)

// semaphore is the JSON value of the original locksmith.
type semaphore struct {
	Free    int      `json:"semaphore"` // free slots; negative if the limit was lowered below the number of holders
	Max     int      `json:"max"`
	Holders []string `json:"holders"` // machine ids in byte order, each once
}

// Read returns the value of a group's semaphore and the index of its last change. A paused group
// has no free slots.
func (s Semaphores) Read(ctx context.Context, group string) (value string, index int64, err error) {
	g, err := NewGroup(s.Client, DefaultPrefix, cmp.Or(group, DefaultGroup))
	if err != nil {
		return "", 0, err
	}
	v, err := g.begin(ctx, "read semaphore").view(g.HoldersPrefix(), g.lastEvent())
	if err != nil {
		return "", 0, err
	}
	// The value has no place for other limits or for machines that are down without a slot, so the state is computed without them.
	state := v.state(g.group, nil, Limit{})
	shown := semaphore{Free: max(0, state.Max-len(state.Holders)), Max: state.Max, Holders: []string{}}
	if state.Pause != nil {
		shown.Free = 0
	}
	for _, r := range state.Holders {
		shown.Holders = append(shown.Holders, r.ID)
	}
	b, err := json.Marshal(shown)
	return string(b), v.modified, err
}

// lastEvent returns the read of the newest event in the group's history. A released slot leaves no key behind, but each grant and
// release adds an event. So with this read, Snapshot.modified grows with each change, and serves as the semaphore's index.
func (g *Group) lastEvent() clientv3.Op { return g.newest(1, clientv3.WithKeysOnly()) }

// Groups returns the groups that have holders, a limit other than the default, or a damaged key that stops their grants.
func (s Semaphores) Groups(ctx context.Context) (groups []string, err error) {
	fleet, err := NewFleet(s.Client, DefaultPrefix).Snapshot(ctx)
	if err != nil {
		return nil, err
	}
	for _, g := range fleet.States() {
		if len(g.Holders) > 0 || g.Max != DefaultMax || fleet.Stops(g.Group) != nil {
			groups = append(groups, g.Group)
		}
	}
	if i := slices.Index(groups, DefaultGroup); i >= 0 {
		groups[i] = ""
	}
	return groups, nil
}

// Swap changes a group to a value, completely or not at all, if its semaphore has not changed since
// an index; 0 allows any changes. It returns the new index, or else a refusal: the value is invalid,
// the semaphore has changed, or a slot is not granted. After an error the swap may have taken place.
func (s Semaphores) Swap(ctx context.Context, group string, index int64, value string) (changed int64, refusal string, err error) {
	to, err := parseSemaphore(value)
	if err != nil {
		return 0, err.Error(), nil
	}
	g, err := NewGroup(s.Client, DefaultPrefix, cmp.Or(group, DefaultGroup))
	if err != nil {
		return 0, err.Error(), nil
	}
	if err := (&Policy{Max: &to.Max}).Check(true); err != nil {
		return 0, err.Error(), nil
	}
	t := g.begin(ctx, "swap semaphore")
	err = t.changeAndTrim(func() (ops []clientv3.Op, err error) {
		// An earlier commit got no answer, and may have taken place. Repeating the swap could undo later changes by others.
		if t.ambiguous != nil {
			return nil, t.ambiguous
		}

		// Read what a grant reads. Clients of the v2 API do not queue, so the rules for a direct request apply to them.
		l := g.newLoader(Request{}, direct)
		v, err := l.readBase(t, g.lastEvent())
		if err != nil {
			return nil, err
		}
		l.asking = g.joining(v, to, time.Now())
		t.class = to.classAfter(v.group(g.group), l.asking)
		// Only a new holder must pass the rules. They need the groups in which a default lock also counts (locateLocks), and the
		// machines that are down without a slot (addList).
		if len(l.asking) > 0 {
			if err := l.locateLocks(t, v); err != nil {
				return nil, err
			}
			if err := l.addList(t, v); err != nil {
				return nil, err
			}
		}

		// Commit only if nothing has changed since the read. requireCurrent notices new grants, but not releases. A release changes
		// the semaphore too, and shows as a new event in the history.
		t.requireCurrent(v)
		t.require(clientv3.Compare(clientv3.ModRevision(g.historyPrefix()), "<", v.Revision+1).WithPrefix())
		changed = v.modified
		if index != 0 && index != changed {
			refusal = fmt.Sprintf("[%d != %d]", index, changed)
		} else if ops, err = g.swap(v, to, l.asking, time.Now()); err != nil {
			refusal = err.Error()
		}
		return ops, nil
	})
	if err != nil || refusal != "" {
		return 0, refusal, err
	}
	return cmp.Or(t.wrote, changed), "", nil
}

// classAfter returns the [writeClass] of the swap that changes a group to s, which decides whether a full store accepts it. A swap
// that grants a slot or raises the limit lets reboots start, and is refused. One that lowers the limit or only releases slots may
// use the store's reserve.
func (s semaphore) classAfter(g *GroupView, joining []Request) writeClass {
	switch was := g.Policy.MaxOr(DefaultMax); {
	case len(joining) > 0, s.Max > was:
		return startWrite
	case s.Max < was:
		return stopWrite
	}
	return releaseWrite
}

func parseSemaphore(value string) (s semaphore, err error) {
	if err := json.Unmarshal([]byte(value), &s); err != nil {
		return s, fmt.Errorf("the value is not a semaphore: %w", err)
	}
	for i, id := range s.Holders {
		if slices.Contains(s.Holders[:i], id) {
			return s, fmt.Errorf("%q already holds a slot", id)
		}
	}
	return s, nil
}

// joining returns a request for each holder in the new value that has no slot in the snapshot v.
func (g *Group) joining(v *Snapshot, to semaphore, now time.Time) (asking []Request) {
	for _, id := range to.Holders {
		if _, holds := HolderOf(v.group(g.group).Holders, id); holds {
			continue
		}
		want := Request{ID: id, Group: g.group, TakenBy: takenByV2, Reason: "taken through the v2 API", Since: now.UTC()}
		v.nameMember(&want) // notes whether the machine runs a member of the store
		asking = append(asking, want)
	}
	return asking
}

// swap returns the writes that change the group from the snapshot v to the new value. Holders that stay keep their records. Those
// that are joining get their slots by the rules of [Group.Acquire].
func (g *Group) swap(v *Snapshot, to semaphore, joining []Request, now time.Time) (ops []clientv3.Op, refused error) {
	own := v.group(g.group)
	// terms has the writes of the standing and the policy. They are kept apart from ops, which is counted against maxSwapped.
	var terms []clientv3.Op
	for _, r := range own.Holders {
		if slices.Contains(to.Holders, r.ID) {
			continue
		}
		ops = append(append(ops, g.deleteHolder(r)...), g.putRecordEvent(r, Unlocked, takenByV2, "released through the v2 API", now))
		// Without an agent, the release is the only sign that the machine is back, so it begins the pause between machines. It is
		// recorded for stage 0, because such clients have no stage.
		if r.reportsNoReturn() {
			terms = g.putReturn(own.Terms, 0, now)
		}
	}

	// The machines that join are judged without those that leave, and under the new limit.
	facts := v.Facts(g.group).Without(func(o *Obstacle) bool {
		isHolder := o.Slot != nil && o.Group == g.group
		return isHolder && !slices.Contains(to.Holders, o.ID)
	})
	facts.Group.Max = &to.Max
	// A negative count says that the value has more holders than its limit on purpose, as in a semaphore that is imported after its
	// limit was lowered. The limit is then raised to admit them all, but only for this decision: to.Max is what is stored.
	if to.Free < 0 {
		facts.Group.Max = new(max(to.Max, len(to.Holders)))
	}
	for _, want := range joining {
		if err := want.Check(); err != nil {
			return nil, err
		}
		if verdict := facts.Turns(now).judge(&want, direct); verdict != nil {
			return nil, verdict.Err()
		}
		slot := want.granted(now)
		facts.Down, ops = append(facts.Down, slot.Obstacle()), append(ops, g.grants(slot)...)
	}

	if len(ops) > 2*maxSwapped {
		return nil, refuse(RefusedQueue, "%d slots change at once, at most %d may", len(ops)/2, maxSwapped)
	}
	if policy := own.Policy; to.Max != policy.MaxOr(DefaultMax) {
		policy.Max = &to.Max
		terms = append(terms, g.putPolicy(policy)...)
	}
	return append(ops, terms...), nil
}
