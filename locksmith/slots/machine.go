package slots

import (
	"cmp"
	"errors"
	"net/url"
	"strings"
	"time"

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
	m.Member, m.Updated, m.Failed, m.Unhealthy = s.Member, s.Updated, s.State == AgentFailed, s.Unhealthy
	m.Wanted = ""
	if s.asksForReboot() {
		m.Wanted = s.Wanted
	}
	if !s.isUnhealthy() && s.State != AgentVerifying { // it has recovered
		m.Forgotten = false
	}

	// A status that does not know these leaves them as they are.
	m.BootID, m.Kernel, m.OS = cmp.Or(s.BootID, m.BootID), cmp.Or(s.Kernel, m.Kernel), cmp.Or(s.OS, m.OS)
	m.Distribution = cmp.Or(s.Distribution, m.Distribution)
	return m
}

// rebootedBy reports whether a status has another boot id than the entry. Either may be unknown.
func (m *Machine) rebootedBy(s *Status) bool {
	return m.BootID != "" && s.BootID != "" && m.BootID != s.BootID
}

func (m *Machine) recoveredBy(s *Status) bool { return m.Unhealthy && !s.Unhealthy }

// missingMark is the monitor's confirmation that a machine is missing. It has a copy of the entry, with the time
// at which the machine was last seen.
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
