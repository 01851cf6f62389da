package slots

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/proto/storeerr"
)

// loader reads the snapshot on which one request is decided, in steps: readBase, then addQueue and addList if they are needed. It
// decides nothing. To keep a grant cheap in a large fleet, it reads only the exceptions from the list: the machines that are
// absent, unhealthy or awaited (presence.go). When in doubt, it reads the whole list.
//
// Only the reads of readBase become conditions of the transaction that grants the slot.
type loader struct {
	group  *Group
	asking []Request // usually one; the v2 API can ask for several. The loader fills in their Member and listing
	stage  int       // the machines of the stages before this one matter; 0 if the rules of the stages do not apply

	wholeList *Snapshot // nil until it is needed. It is read once for all attempts
}

func (g *Group) newLoader(want Request, on occasion) *loader {
	want.Group = g.group
	l := &loader{group: g, asking: []Request{want}}
	if on == inQueue || on == objections {
		l.stage = want.Stage
	}
	return l
}

func (l *loader) want() *Request { return &l.asking[0] }

// uncompared returns a separate operation, for reads that must not become conditions of the commit of t.
func (l *loader) uncompared(t *operation) *operation { return l.group.begin(t.ctx, t.what) }

// baseReads returns the reads with which every snapshot of a loader begins: the terms of the cluster, of the group and of the
// request's home, the holders of all groups, the claims of members, and which groups count their missing machines.
func (l *loader) baseReads() []clientv3.Op {
	g := l.group
	reads := slices.Concat(g.Fleet.gets(), g.gets(), []clientv3.Op{
		clientv3.OpGet(g.allHolders(), clientv3.WithPrefix()), g.getClaims(),
		clientv3.OpGet(g.prefix+missingPolicies, clientv3.WithPrefix()), clientv3.OpGet(g.prefix+ignoreMissing, clientv3.WithPrefix()),
	})
	if home := l.want().Home; home != "" {
		reads = append(reads, g.sibling(home).gets()...)
	}
	return reads
}

// readBase makes the base reads and, at the same revision, those in also. It fails for damage that stops the request.
func (l *loader) readBase(t *operation, also ...clientv3.Op) (*Snapshot, error) {
	s, err := t.readSnapshot(append(l.baseReads(), also...)...)
	if err != nil {
		return nil, err
	}
	if damage := s.Stops(l.want().Home); damage != nil {
		return nil, t.wrap(damage)
	}

	s.nameMember(l.want())
	return s, l.locateLocks(t, s)
}

// requireCurrent makes the next commit fail if, since s was read, any group has granted a slot or begun to count its missing
// machines. Holders that have left since then, and groups that have opted out, only free slots.
func (t *operation) requireCurrent(s *Snapshot) {
	t.require(clientv3.Compare(clientv3.CreateRevision(t.prefix+holders), "<", s.Revision+1).WithPrefix())
	t.require(clientv3.Compare(clientv3.ModRevision(t.prefix+missingPolicies), "<", s.Revision+1).WithPrefix())
}

// afterGap is how long the statuses are distrusted after a gap, which is a time in which the store was unreachable or full, or a
// restore. During a gap a machine may be unable to report a failure, and a restore brings back old reports. Within afterGap, each
// agent reports again or loses its status. An agent whose report of a failure does not fit into the store deletes its status, so
// that its machine counts as down.
const afterGap = statusTTL + 10*time.Second

// noteGap marks s as stale if this process has seen a gap within afterGap, and the machine's group counts absent and unhealthy
// machines as down. [hearing.checkGap] then refuses the request.
func (l *loader) noteGap(t *operation, s *Snapshot) error {
	home := l.group.sibling(cmp.Or(l.want().Home, l.group.group))
	if !s.terms(home.group).Policy.CountsMissing() || time.Since(l.group.continuity.GapEnd()).Abs() >= afterGap {
		return nil
	}

	// A group without agents, such as one of FleetLock clients, has no statuses to wait for.
	listed, err := l.uncompared(t).list(home.count(entries))
	s.isStale = listed.GetCount() > 0
	return err
}

// addQueue adds a part of the group's queue to s, with the terms that the restarts in it obey.
func (l *loader) addQueue(t *operation, s *Snapshot, part ...clientv3.Op) error {
	t = l.uncompared(t)
	if err := t.readInto(s, part...); err != nil {
		return err
	}

	hasTerms := map[string]bool{"": true, l.group.group: true, l.want().Home: true}
	for _, r := range s.group(l.group.group).Queue {
		if hasTerms[r.Home] {
			continue
		}
		hasTerms[r.Home] = true
		if err := t.readInto(s, l.group.sibling(r.Home).gets()...); err != nil {
			return err
		}
	}
	return nil
}

// addList adds the entries and the statuses of the machines that can matter to s.
func (l *loader) addList(t *operation, s *Snapshot) error {
	if s.isStale { // the request is refused anyway, and after a gap every waiting machine would read the whole list
		return nil
	}
	t = l.uncompared(t)

	// Only the whole list tells in which group a restart without a home counts.
	lacksHome := slices.ContainsFunc(s.Holders(), func(r Record) bool { return r.lacksHome() })
	if l.wholeList == nil && !lacksHome {
		part, isAll, err := l.readExceptions(t, s)
		if err != nil && !storeerr.Is(err, rpctypes.ErrCompacted) {
			return err
		}
		if isAll {
			s.takeList(part)
			return nil
		}
	}

	if l.wholeList == nil {
		var err error
		if l.wholeList, err = t.readParts(entries, agents, missingMarks); err != nil {
			return err
		}
	}
	s.takeList(l.wholeList)
	return nil
}

// takeList gives s the entries, the statuses and the marks of another snapshot.
func (s *Snapshot) takeList(from *Snapshot) {
	for name, g := range from.Groups {
		to := s.group(name)
		to.Machines, to.Agents, to.marks = g.Machines, g.Agents, g.marks
	}
}

// readExceptions returns the part of the list that can matter: the absent, unhealthy and awaited machines of the groups concerned.
// isAll is true only if counts of keys prove that none was left out. Otherwise the caller must read the whole list.
func (l *loader) readExceptions(t *operation, s *Snapshot) (list *Snapshot, isAll bool, err error) {
	own := l.group.group
	asking := slices.Concat(l.asking, s.group(own).Queue)

	// Find the groups concerned: each one in which a machine that asks, or one in the queue, would count as down. All groups are
	// concerned if the cluster has limits (s.Policy), or if one of these machines runs a member of the store.
	groups := map[string]bool{own: true}
	for _, r := range asking {
		groups[cmp.Or(r.Home, own)] = true
		for _, name := range r.otherGroups() {
			groups[name] = true
		}
	}
	if s.Policy != (Policy{}) || slices.ContainsFunc(asking, func(r Request) bool { return r.Member != "" }) {
		listed, isAll, err := t.listGroups(maxGroupsVisited, entries)
		if !isAll {
			return nil, false, err
		}
		for _, name := range slices.AppendSeq(listed, maps.Keys(s.Groups)) {
			groups[name] = true
		}
	}

	list = newSnapshot(0)
	for name := range groups {
		if isAll, err := l.readGroup(t, s, list, name, asking); !isAll {
			return nil, false, err
		}
	}
	return list, true, nil
}

// readGroup is readExceptions for one group. It adds to list.
func (l *loader) readGroup(t *operation, s, list *Snapshot, name string, asking []Request) (isAll bool, err error) {
	g, known := l.group.sibling(name), s.withDefaultLocks(name)
	followsItsCanaries := func(r Request) bool { return r.Home == name && r.followsCanaries() }

	switch {
	case l.stage > 0 && name == l.group.group: // earlier stages must be done, and must have run the kernel
		isAll, err := l.readExceptionsOf(t, g, known, list, l.stage)
		if !isAll || !slices.ContainsFunc(asking, func(r Request) bool { return r.needsCanary() }) {
			return isAll, err
		}
		return g.readKernels(t, list, l.stage)

	case l.stage > 0 && slices.ContainsFunc(asking, followsItsCanaries): // earlier stages must be healthy
		if isAll, err := l.readExceptionsOf(t, g, known, list, 0); !isAll {
			return false, err
		}
		return g.readUnhealthy(t, list, l.stage)

	case known.Policy.CountsMissing():
		return l.readExceptionsOf(t, g, known, list, 0)
	}
	return true, nil
}

// maxGroupsVisited is the number of groups up to which the loader reads their exceptions one by one. With more groups, the whole
// list takes fewer requests.
const maxGroupsVisited = 50
