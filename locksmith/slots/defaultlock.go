package slots

import (
	"cmp"
	"maps"
	"slices"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/proto/storeerr"
)

// The locksmithctl of CoreOS takes its lock in DefaultGroup, whatever group the machine is in. So do earlier releases, and scripts
// that share one lock across groups. The machine is down all the same, so such a default lock also counts in the machine's own
// group. For example, a default lock of web-1 takes a slot of the group "default" and one of the group "web".
//
// The stored record does not name the machine's group. So whoever reads it looks up the machine ID in the list of machines, which
// outlasts the machine's agent, and attaches the result to the request as its listing.

// IsDefaultLock reports whether r is a slot of [DefaultGroup] that a lock command has taken, ours or that of CoreOS.
func (r *Request) IsDefaultLock() bool {
	if r.Group != DefaultGroup || r.isRestart() {
		return false
	}
	return r.TakenBy == TakenByOperator || r.TakenBy == takenByV2
}

// IsOfGroup reports whether the machine of a request belongs to a group. Its slot may be of another one.
func (r *Request) IsOfGroup(group string) bool {
	if r.listing != nil {
		return slices.Contains(r.listing.groups, group)
	}
	return cmp.Or(r.Home, r.Group) == group
}

// listing is what the list says about the machine of a default lock. A lock has none if its machine is not listed, or only in
// DefaultGroup.
type listing struct {
	groups   []string // sorted. Clones may be in several, and the lock counts in each of them
	hostname string   // "" if the lock may be that of several clones
}

// otherGroups returns the groups in which a default lock counts besides that of its slot.
func (r *Request) otherGroups() []string {
	if r.listing == nil {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(r.listing.groups), func(group string) bool { return group == r.Group })
}

// attachListings sets the listing of each default lock among some requests. It looks the machines up in the entries that
// locateLocks has read for that purpose or, without those, in the snapshot's list.
func (s *Snapshot) attachListings(requests []*Request) {
	locks := slices.DeleteFunc(slices.Clone(requests), func(r *Request) bool { return !r.IsDefaultLock() })
	if len(locks) == 0 {
		return
	}

	list := s.lockedMachines
	if list == nil {
		list = s.Machines()
	}
	byID := map[string][]Machine{}
	for _, r := range locks {
		byID[r.ID] = nil
	}
	for i := range list {
		if found, isLocked := byID[list[i].ID]; isLocked {
			byID[list[i].ID] = append(found, list[i])
		}
	}

	for _, r := range locks {
		r.attachListing(byID[r.ID])
	}
}

// attachListing sets the listing of a default lock, given the entries with its machine ID. If some of them match the lock's host
// name, the others are clones and are left out. If none does, all are used, so the lock still counts after its machine was renamed.
func (r *Request) attachListing(entries []Machine) {
	isClone := func(m Machine) bool { return !MayBeSameHost(m.Hostname, r.Hostname) }
	if named := slices.DeleteFunc(slices.Clone(entries), isClone); len(named) > 0 {
		entries = named
	}

	if !slices.ContainsFunc(entries, func(m Machine) bool { return m.Group != DefaultGroup }) {
		return
	}

	groups := map[string]bool{}
	for _, m := range entries {
		groups[m.Group] = true
	}
	r.listing = &listing{groups: slices.Sorted(maps.Keys(groups))}
	if len(entries) == 1 { // the machine is certain, so fill in what a lock through the v2 API lacks: it has only the ID
		r.listing.hostname = entries[0].Hostname
		r.Hostname, r.Zone = cmp.Or(r.Hostname, entries[0].Hostname), cmp.Or(r.Zone, entries[0].Zone)
	}
}

// locateLocks finds out in which groups the default locks count, without reading the whole list. It adds to s the entries of the
// machines that hold a default lock or ask for one (l.asking). For those that ask, it also adds the terms of their groups. If there
// is no default lock, it reads nothing.
func (l *loader) locateLocks(t *operation, s *Snapshot) error {
	t = l.uncompared(t)
	var ids []string
	for _, r := range slices.Concat(requestsOf(s.Holders()), l.asking) {
		if r.IsDefaultLock() {
			ids = append(ids, r.ID)
		}
	}
	if len(ids) == 0 {
		return nil
	}

	// Most requests depend only on the locks of their own group's machines, so look there first. The other groups are searched only
	// if this one has such a machine, if the request itself counts in another group, or if the cluster has limits (s.Policy).
	found, err := t.readEntries([]string{l.group.group}, ids)
	if err != nil {
		return err
	}
	countsElsewhere := func(r Request) bool { return r.IsDefaultLock() || r.isRestart() }
	involvesOtherGroups := slices.ContainsFunc(l.asking, countsElsewhere) || s.Policy != (Policy{})
	if len(found) > 0 || involvesOtherGroups {
		all, err := t.readEntriesOfAllGroups(ids)
		if err == nil {
			found = all
		} else if !storeerr.Is(err, rpctypes.ErrPermissionDenied) { // a user may be allowed to read only its own group
			return err
		}
	}

	// The result must not be nil, even if nothing was found. To attachListings, nil means that the entries were not read here, and it
	// then searches the snapshot's list instead.
	s.lockedMachines = append([]Machine{}, found...)

	var asking []*Request
	for i := range l.asking {
		asking = append(asking, &l.asking[i])
	}
	s.attachListings(asking)
	return t.readOtherTerms(s, l.asking)
}

// readOtherTerms adds to s the terms of the other groups in which some default locks count.
func (t *operation) readOtherTerms(s *Snapshot, locks []Request) error {
	var groups []string
	for i := range locks {
		groups = append(groups, locks[i].otherGroups()...)
	}
	slices.Sort(groups)

	// s.modified is the index of the v2 semaphore, and reading more terms may raise it. It is restored below, because the
	// semaphore's clients compare it with an index that was read without these groups.
	index := s.modified
	for _, name := range slices.Compact(groups) {
		if err := t.readInto(s, t.sibling(name).gets()...); err != nil {
			return err
		}
		if damage := s.Stops(name); damage != nil {
			return t.wrap(damage)
		}
	}
	s.modified = index
	return nil
}

// readEntriesOfAllGroups returns the entries with these machine IDs. If there are too many groups to ask each one, it returns the
// whole list.
func (t *operation) readEntriesOfAllGroups(ids []string) ([]Machine, error) {
	groups, isAll, err := t.listGroups(maxGroupsVisited, entries)
	if err != nil {
		return nil, err
	}
	if isAll {
		return t.readEntries(groups, ids)
	}

	list, err := t.readParts(entries)
	if err != nil {
		return nil, err
	}
	return list.Machines(), nil
}

// readEntries returns the entries that some groups have for these machine IDs.
func (t *operation) readEntries(groups, ids []string) ([]Machine, error) {
	var reads []clientv3.Op
	for _, group := range groups {
		for _, id := range ids {
			reads = append(reads, clientv3.OpGet(t.entryKey(&Machine{Group: group, ID: id}), clientv3.WithPrefix()))
		}
	}

	list := newSnapshot(0)
	err := t.readInto(list, reads...)
	return list.Machines(), err
}

// Machines returns the entries in the lists of all groups, in no particular order.
func (s *Snapshot) Machines() (all []Machine) {
	for _, g := range s.Groups {
		all = append(all, g.Machines...)
	}
	return all
}

// withDefaultLocks returns the view of a group in which the default locks of its machines are among the holders.
func (s *Snapshot) withDefaultLocks(group string) *GroupView {
	view := *s.group(group)
	for _, r := range s.Holders() {
		if slices.Contains(r.otherGroups(), group) {
			view.Holders = append(slices.Clip(view.Holders), r)
		}
	}
	return &view
}
