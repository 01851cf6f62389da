package slots

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/locksmith/internal/machine"
)

// Machine is an entry in the list of a group's machines. It has no lease, so it outlasts a crash of its machine. Only
// machines with an agent are listed. Clones that share a machine id have an entry each.
type Machine struct {
	ID       string `json:"id"`
	Group    string `json:"group"`
	Hostname string `json:"hostname,omitempty"`
	Zone     string `json:"zone,omitempty"`
	Stage    int    `json:"stage,omitempty"`
	Priority int    `json:"priority,omitempty"`
	Member   string `json:"member,omitempty"`
	BootID   string `json:"boot_id,omitempty"`
	Wanted   string `json:"wanted,omitempty"` // why a reboot is requested, "" if none is
	Failed   bool   `json:"failed,omitempty"` // it is not healthy after its reboot

	Unhealthy bool `json:"unhealthy,omitempty"` // as in its last status
	Forgotten bool `json:"forgotten,omitempty"` // while it was unhealthy, and it has not recovered since

	Distribution string `json:"distribution,omitempty"`
	Kernel       string `json:"kernel,omitempty"`
	OS           string `json:"os,omitempty"`
	KernelBefore string `json:"kernel_before,omitempty"` // before the last reboot
	OSBefore     string `json:"os_before,omitempty"`

	Rebooted time.Time `json:"rebooted,omitzero"` // when it was first seen under this boot id; zero if none came before
	Updated  time.Time `json:"updated,omitzero"`  // as in its last status
	// Seen is when the entry last changed or, for a missing machine, when its agent was last known to be alive.
	Seen     time.Time `json:"seen"`
	modified int64     // mod revision of the key
}

// Name returns the host name or, without one, the machine id.
func (m *Machine) Name() string { return cmp.Or(m.Hostname, m.ID) }

// Is reports whether s is the status with the key of this entry, given that both are of one group. A renamed machine has two
// entries for a while: to compare machines, use [Machine.Identity].
func (m *Machine) Is(s *Status) bool {
	return m.ID == s.ID && strings.EqualFold(m.Hostname, s.Hostname)
}

// Changed returns when the machine last rebooted or updated. That began its soak.
func (m *Machine) Changed() time.Time {
	if m.Updated.After(m.Rebooted) {
		return m.Updated
	}
	return m.Rebooted
}

// path returns the end of the machine's keys.
func (m *Machine) path() string {
	return url.QueryEscape(m.Group) + "/" + url.QueryEscape(m.ID) + "/" + url.QueryEscape(strings.ToLower(m.Hostname))
}

// after returns the entry as a status leaves it. Rebooted and Seen do not change.
func (m Machine) after(s *Status) Machine {
	if m.rebootedBy(s) {
		m.KernelBefore, m.OSBefore = m.Kernel, m.OS
	}
	m.ID, m.Group, m.Hostname, m.Zone, m.Stage, m.Priority = s.ID, s.Group, s.Hostname, s.Zone, s.Stage, s.Priority
	m.Member, m.Wanted, m.Failed = s.Member, s.Wanted, s.State == AgentFailed
	m.Distribution, m.Unhealthy = cmp.Or(s.Distribution, m.Distribution), s.Unhealthy
	m.Updated = s.Updated
	m.Forgotten = m.Forgotten && (s.isUnhealthy() || s.State == AgentVerifying)
	if !s.asksForReboot() {
		m.Wanted = ""
	}
	m.BootID, m.Kernel, m.OS = cmp.Or(s.BootID, m.BootID), cmp.Or(s.Kernel, m.Kernel), cmp.Or(s.OS, m.OS)
	return m
}

func (m *Machine) rebootedBy(s *Status) bool {
	return m.BootID != "" && s.BootID != "" && m.BootID != s.BootID
}

func (m *Machine) recoveredBy(s *Status) bool { return m.Unhealthy && !s.Unhealthy }

// missingMark is the monitor's confirmation that a machine is missing. It has a copy of the entry, so that a waiting machine
// need not read the list.
type missingMark struct {
	Machine
	ObservedSeconds int64 `json:"observed_seconds,omitempty"` // for which monitors have seen it missing, at least
}

// decodeListed reads an entry or a mark into value, of which m is a part. The key names the machine, also if the value is
// damaged: so it still counts, and can be forgotten.
func decodeListed(kv *mvccpb.KeyValue, path string, value any, m *Machine) error {
	parts := strings.Split(path, "/")
	for i, part := range parts {
		var err error
		if parts[i], err = url.QueryUnescape(part); err != nil {
			return damaged(kv, err)
		}
	}
	if len(parts) != 3 {
		return damaged(kv, errors.New("the key does not name a group, a machine id and a host"))
	}
	err := decodeJSON(kv, value)
	m.Group, m.ID, m.modified = parts[0], parts[1], kv.ModRevision
	if strings.ToLower(m.Hostname) != parts[2] {
		m.Hostname = parts[2]
	}
	return err
}

// machineKeys is what the store has about one machine. Each key is nil if it does not exist.
type machineKeys struct {
	first, second *mvccpb.KeyValue // statuses with its id: see [Group.Report]
	holder        *mvccpb.KeyValue
	mark          *mvccpb.KeyValue
	entry         Machine // zero if the machine is not listed
}

// readMachine reads the keys of the machine with the id and the host name of m.
func (g *Group) readMachine(t *operation, m *Machine) (k machineKeys, err error) {
	found, _, err := t.read(clientv3.OpGet(g.agentKey(m.ID)), clientv3.OpGet(g.cloneKey(m.ID, m.Hostname)),
		clientv3.OpGet(g.holderKey(m.ID)), clientv3.OpGet(g.markKey(m)), clientv3.OpGet(g.entryKey(m)))
	if err != nil {
		return k, err
	}
	k = machineKeys{first: first(found[0]), second: first(found[1]), holder: first(found[2]), mark: first(found[3])}
	if kv := first(found[4]); kv != nil {
		_ = decodeListed(kv, m.path(), &k.entry, &k.entry) // the next write replaces a damaged entry
	}
	return k, nil
}

// status returns the status of m, or nil if its agent is not alive.
func (k *machineKeys) status(m *Machine) *Status {
	s, _ := k.statusAndLease(m)
	return s
}

func (k *machineKeys) statusAndLease(m *Machine) (*Status, clientv3.LeaseID) {
	for _, kv := range []*mvccpb.KeyValue{k.second, k.first} {
		if kv == nil {
			continue
		}
		if s, err := DecodeStatus(kv); err == nil && m.Is(&s) {
			s.Group = m.Group
			return &s, clientv3.LeaseID(kv.Lease)
		}
	}
	return nil, clientv3.NoLease
}

// holds reports whether m has a slot of its group.
func (k *machineKeys) holds(m *Machine) bool {
	if k.holder == nil {
		return false
	}
	r, err := DecodeHolder(k.holder)
	return err != nil || r.mayShareHost(machine.Identity{ID: m.ID, Group: m.Group, Hostname: m.Hostname})
}

func (s *Scope) entryKey(m *Machine) string { return s.prefix + entries + m.path() }
func (s *Scope) markKey(m *Machine) string  { return s.prefix + missingMarks + m.path() }

// listAlive returns the writes that bring the list up to date with a status: usually none.
func (g *Group) listAlive(k *machineKeys, s *Status, now time.Time) (ops []clientv3.Op) {
	entry := k.entry.after(s)
	if entry != k.entry || k.mark != nil {
		entry.Seen = now.UTC()
		if k.entry.rebootedBy(s) {
			entry.Rebooted = entry.Seen
		}
		ops = append(ops, putJSON(g.entryKey(&entry), entry))
	}
	if k.mark != nil {
		ops = append(ops, clientv3.OpDelete(g.markKey(&entry)))
	}
	return ops
}

// Forget removes a machine of [Snapshot.Absent] from the list. Its agent lists it again if it returns. An unhealthy machine
// stays listed, but nobody waits for it until it has recovered. Forget returns [ErrNotMissing] for any other machine that is
// alive, for one that holds a slot, and if the entry has changed since m was read.
func (g *Group) Forget(ctx context.Context, m Machine, by, reason string, now time.Time) error {
	t := g.begin(ctx, "forget "+m.Name())
	t.class = releaseWrite
	err := t.change(func() ([]clientv3.Op, error) {
		k, err := g.readMachine(t, &m)
		if err != nil || t.ambiguous != nil && k.entry.modified == 0 { // an earlier commit took place
			return nil, err
		}
		if s, lease := k.statusAndLease(&m); s != nil && s.isUnhealthy() && !k.holds(&m) {
			ops, err := g.noteForgotten(t, &m, by, reason, now)
			return append(ops, g.forgetsUnhealthy(&k, s, lease)...), err
		}
		if why := k.whyNotForget(&m); why != "" {
			return nil, t.wrap(fmt.Errorf("%w: %s", ErrNotMissing, why))
		}
		return g.forgets(t, &m, by, reason, now)
	})
	if t.wrote != 0 {
		t.trim()
	}
	return err
}

// forgetsUnhealthy returns the writes after which nobody waits for an unhealthy machine. Its entry keeps that fact through a
// restart of its agent, and each report copies it to the status.
func (g *Group) forgetsUnhealthy(k *machineKeys, s *Status, lease clientv3.LeaseID) []clientv3.Op {
	entry := k.entry.after(s)
	entry.Forgotten = true
	s.Forgotten = true
	return append(g.putStatus(k, lease, s), g.putPresence(s, lease), putJSON(g.entryKey(&entry), entry))
}

func (k *machineKeys) whyNotForget(m *Machine) string {
	switch {
	case k.status(m) != nil:
		return "its agent is alive"
	case k.holds(m):
		return "it holds a slot"
	case k.entry.modified == 0 || k.entry.modified != m.modified:
		return "its entry has changed"
	}
	return ""
}

// forgets returns the writes that remove a machine from the list.
func (g *Group) forgets(t *operation, m *Machine, by, reason string, now time.Time) ([]clientv3.Op, error) {
	ops, err := g.noteForgotten(t, m, by, reason, now)
	return append(ops, clientv3.OpDelete(g.entryKey(m)), clientv3.OpDelete(g.markKey(m))), err
}

// noteForgotten returns the write of the history. It also writes the standing as it is, which wakes the queue.
func (g *Group) noteForgotten(t *operation, m *Machine, by, reason string, now time.Time) ([]clientv3.Op, error) {
	standing, err := t.get(g.standingKey())
	return []clientv3.Op{
		g.putEvent(Event{Time: now, Kind: Forgotten, ID: m.ID, Hostname: m.Hostname, BootID: m.BootID, By: by, Reason: reason}),
		clientv3.OpPut(g.standingKey(), cmp.Or(string(standing.GetValue()), "{}")),
	}, err
}

// HasMachines reports whether the store knows a machine of the group: one that is listed, alive, in the queue, or holds a slot.
func (g *Group) HasMachines(ctx context.Context) (bool, error) {
	var counts []clientv3.Op
	for _, part := range []string{entries, agents, queues, holders} {
		counts = append(counts, g.count(part))
	}
	found, _, err := g.begin(ctx, "count machines").read(counts...)
	return slices.ContainsFunc(found, func(r *pb.RangeResponse) bool { return r.Count > 0 }), err
}

// keysOf returns the prefix of the group's keys in a part of the key space.
func (g *Group) keysOf(part string) string { return g.prefix + part + url.QueryEscape(g.group) + "/" }

// count returns the read of how many keys the group has in a part of the key space.
func (g *Group) count(part string) clientv3.Op {
	return clientv3.OpGet(g.keysOf(part), clientv3.WithPrefix(), clientv3.WithCountOnly())
}
