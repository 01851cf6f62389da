package slots

import (
	"context"
	"maps"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/proto/reserved"
	"github.com/coordd/coordd/proto/storeerr"
)

// This file has the [Snapshot], the decoded keys of the fleet, and the reads that fill it; decode.go does the decoding. Only
// [Scope.Snapshot] reads everything. The other functions fill a snapshot with just the keys that their caller needs.

// NewFleet returns all groups below a prefix together, which policies call the cluster.
func NewFleet(c *clientv3.Client, prefix string) *Scope {
	return &Scope{client: c, prefix: prefix, base: prefix + termsOfCluster}
}

// Snapshot is the whole fleet at one revision of the store.
type Snapshot struct {
	Terms                          // of the cluster
	Groups   map[string]*GroupView // by name; only groups with keys in the store
	Damaged  []*DamagedError       // values that could not be read; they are not in Groups
	Revision int64

	modified int64 // for [Semaphores]: revision of the last change to a policy, a standing or the history; 1 if there was none
	isStale  bool  // the store was just unreachable, full or restored, so statuses may be out of date: see [loader.noteGap]

	claims         []MemberClaim
	lockedMachines []Machine // the entries for the default locks, if they were read apart from the list
}

// GroupView is a group in a [Snapshot].
type GroupView struct {
	Terms
	Holders []Record  // in ascending order of machine id
	Queue   []Request // in queue order
	Agents  []Status  // of the machines that are alive, in key order

	Machines []Machine              // the list, in key order
	marks    map[string]missingMark // the machines that the monitor has confirmed as missing, by [Machine.path]
	standIns []storedRecord         // copies of the slots of restarts, which earlier releases write: see standin.go
}

// Stops returns the damage that blocks all grants in a group, or nil. That is a damaged
// holder of any group, because it may count against any limit, or a damaged policy or
// standing of the group or of the cluster.
func (s *Snapshot) Stops(group string) *DamagedError {
	for _, d := range s.Damaged {
		isOwnTerms := d.terms && slices.Contains([]string{group, ""}, d.Group)
		if isOwnTerms || d.ID != "" { // only the damage of a holder has an ID
			return d
		}
	}
	return nil
}

// Holders returns the holders of all groups. To each default lock it attaches the group of its machine, if s lists that machine.
func (s *Snapshot) Holders() (all []Record) {
	for _, name := range slices.Sorted(maps.Keys(s.Groups)) {
		all = append(all, s.Groups[name].Holders...)
	}

	var locks []*Request
	for i := range all {
		locks = append(locks, &all[i].Request)
	}
	s.attachListings(locks)
	return all
}

// Parts of the key space. In all but the first, the next part of a key is the name of a
// group.
const (
	termsOfCluster = reserved.ClusterTerms
	termsOfGroups  = reserved.GroupTerms
	holders        = "/slots/holders/"
	queues         = "/queue/"
	agents         = "/agents/"
	histories      = "/history/"

	missingPolicies = reserved.MissingPolicies
	ignoreMissing   = termsOfCluster + "ignore-missing/"
	rolloutsOnly    = reserved.RolloutsOnly
	schedules       = reserved.Schedules
	entries         = "/machines/"
	missingMarks    = "/missing/"
)

const snapshotPage = 1000 // keys

// Snapshot reads the whole fleet, whichever scope s is. It reads in pages, all at one revision.
func (s *Scope) Snapshot(ctx context.Context) (*Snapshot, error) {
	return s.begin(ctx, "read fleet").readParts(
		memberClaims, termsOfGroups, missingPolicies, ignoreMissing, rolloutsOnly, schedules, holders, queues, agents, entries, missingMarks)
}

// readHolders reads only the holders of all groups.
func (t *operation) readHolders() (*Snapshot, error) {
	return t.readSnapshot(clientv3.OpGet(t.prefix+holders, clientv3.WithPrefix()))
}

// readParts reads the terms of the cluster and some parts of the key space. It uses an operation of its own, so its reads do not
// become conditions of a commit of t. It starts again if the store compacts the revision between two pages.
func (t *operation) readParts(parts ...string) (*Snapshot, error) {
	t = NewFleet(t.client, t.prefix).begin(t.ctx, t.what)
	for {
		if all, err := t.readPages(parts); !storeerr.Is(err, rpctypes.ErrCompacted) {
			return all, err
		}
	}
}

// readPages is one attempt of readParts. The first read fixes the revision of all pages.
func (t *operation) readPages(parts []string) (*Snapshot, error) {
	all, err := t.readSnapshot(t.gets()...)
	if err != nil {
		return nil, err
	}

	var pages []*pb.RangeResponse
	for _, part := range parts {
		for from, end := t.prefix+part, clientv3.GetPrefixRangeEnd(t.prefix+part); ; {
			page, err := t.list(clientv3.OpGet(from, clientv3.WithRange(end),
				clientv3.WithLimit(snapshotPage), clientv3.WithRev(all.Revision)))
			if err != nil {
				return nil, err
			}
			pages = append(pages, page)
			if !page.More {
				break
			}
			from = string(page.Kvs[len(page.Kvs)-1].Key) + "\x00"
		}
	}
	return all.add(t.prefix, pages...), nil
}

// readSnapshot executes reads at one revision, and decodes the answers into a snapshot. It returns a [*DamagedError] if a value
// that cannot be decoded blocks the grants of the operation's scope.
func (t *operation) readSnapshot(ops ...clientv3.Op) (*Snapshot, error) {
	answers, revision, err := t.read(ops...)
	if err != nil {
		return nil, err
	}
	return t.snapshotOf(answers, revision)
}

// snapshotOf is the part of readSnapshot after the read.
func (t *operation) snapshotOf(answers []*pb.RangeResponse, revision int64) (*Snapshot, error) {
	seen := newSnapshot(revision).add(t.prefix, answers...)
	if damage := seen.Stops(t.group); damage != nil {
		return nil, t.wrap(damage)
	}
	return seen, nil
}

func newSnapshot(revision int64) *Snapshot {
	return &Snapshot{Groups: map[string]*GroupView{}, Revision: revision, modified: 1}
}

// readInto adds the answers of any number of further reads to a snapshot, although they are of a later revision.
func (t *operation) readInto(s *Snapshot, ops ...clientv3.Op) error {
	const readsAtOnce = 120 // below etcd's limit for a transaction
	for some := range slices.Chunk(ops, readsAtOnce) {
		answers, _, err := t.read(some...)
		if err != nil {
			return err
		}
		s.add(t.prefix, answers...)
	}
	return nil
}

// group returns the view of a group. It adds an empty one if the snapshot has none.
func (s *Snapshot) group(name string) *GroupView {
	if s.Groups[name] == nil {
		s.Groups[name] = &GroupView{Holders: []Record{}, marks: map[string]missingMark{}}
	}
	return s.Groups[name]
}

// terms returns the terms of a group or, with "", of the cluster.
func (s *Snapshot) terms(group string) *Terms {
	if group == "" {
		return &s.Terms
	}
	return &s.group(group).Terms
}
