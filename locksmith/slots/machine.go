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

// This file has the list of machines: its entries, the monitor's marks for missing machines, and how a [Status] that an agent
// reports updates an entry. report.go, forget.go and missing.go commit these writes.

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
	Forgotten bool `json:"forgotten,omitempty"` // an operator has forgotten it while it was unhealthy, and it has not recovered since

	Ephemeral   bool `json:"ephemeral,omitempty"`    // as in its last status
	OnProbation bool `json:"on_probation,omitempty"` // likewise
	Protocol    int  `json:"protocol,omitempty"`     // likewise

	Updates     Updates   `json:"updates,omitzero"`      // as in its last status
	WantedSince time.Time `json:"wanted_since,omitzero"` // likewise; also while the reboot waits for a rollout, unlike Wanted

	Distribution string `json:"distribution,omitempty"`
	Platform     string `json:"platform,omitempty"`
	Kernel       string `json:"kernel,omitempty"`
	OS           string `json:"os,omitempty"`
	KernelBefore string `json:"kernel_before,omitempty"` // before the last reboot
	OSBefore     string `json:"os_before,omitempty"`

	Rebooted time.Time `json:"rebooted,omitzero"`   // when it was first seen under this boot id; zero if none came before
	Updated  time.Time `json:"updated,omitzero"`    // as in its last status
	UpToDate time.Time `json:"up_to_date,omitzero"` // likewise
	// Seen is when the entry last changed or, for a missing machine, when its agent was last known to be alive.
	Seen     time.Time `json:"seen"`
	modified int64     // mod revision of the key
}

// Name returns the host name or, without one, the machine id.
func (m *Machine) Name() string { return cmp.Or(m.Hostname, m.ID) }

// Is reports whether s is the status of this entry: it has the same id and host name. Both must be of one group. A renamed machine
// has two entries for a while, so use [Machine.Identity] to ask whether two values describe the same machine.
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

// MayVanish reports whether it is normal for the machine to be absent: it is ephemeral, and its agent has confirmed that it has
// survived its last reboot or update.
func (m *Machine) MayVanish() bool { return m.Ephemeral && !m.OnProbation }

// Probation returns for how long an ephemeral machine must be back in service before it may vanish, given the soak time of its group.
func Probation(soak time.Duration) time.Duration { return max(15*time.Minute, soak) }

// path returns <group>/<id>/<host>, with which the keys of the machine's entry and mark end.
func (m *Machine) path() string {
	return url.QueryEscape(m.Group) + "/" + url.QueryEscape(m.ID) + "/" + url.QueryEscape(strings.ToLower(m.Hostname))
}

// after returns the entry updated with a status. Rebooted and Seen do not change: listAlive sets them.
func (m Machine) after(s *Status) Machine {
	if m.rebootedBy(s) {
		m.KernelBefore, m.OSBefore = m.Kernel, m.OS
	}

	m.ID, m.Group, m.Hostname, m.Zone, m.Stage, m.Priority = s.ID, s.Group, s.Hostname, s.Zone, s.Stage, s.Priority
	m.Member, m.Updated, m.Failed, m.Unhealthy = s.Member, s.Updated, s.State == AgentFailed, s.Unhealthy
	m.Ephemeral, m.OnProbation, m.UpToDate, m.Protocol = s.Ephemeral, s.OnProbation, s.UpToDate, s.Protocol
	m.Updates, m.WantedSince = s.Updates, s.WantedSince.UTC()
	m.Wanted = ""
	if s.asksForReboot() {
		m.Wanted = s.Wanted
	}
	if !s.isUnhealthy() && s.State != AgentVerifying { // it has recovered
		m.Forgotten = false
	}

	// A status that does not know these leaves them as they are.
	m.BootID, m.Kernel, m.OS = cmp.Or(s.BootID, m.BootID), cmp.Or(s.Kernel, m.Kernel), cmp.Or(s.OS, m.OS)
	m.Distribution, m.Platform = cmp.Or(s.Distribution, m.Distribution), cmp.Or(s.Platform, m.Platform)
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
	ObservedSeconds int64 `json:"observed_seconds,omitempty"` // for how long monitors have seen it missing, at least
}

// decodeListed decodes an entry or a mark into value. m points to the Machine within value, and path is the end of the key, as
// [Machine.path] returns it. The group, id and host name are taken from the key. So a machine whose value is damaged still counts,
// and can be forgotten.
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
	// A status can be under two keys. first is the usual one, which is named by the machine id alone, and may have the status of a
	// clone. second also has the host name. A machine uses it while a clone occupies the first: see [Group.Report].
	first, second *mvccpb.KeyValue
	holder        *mvccpb.KeyValue // the slot with its id in its group
	mark          *mvccpb.KeyValue // the monitor's missingMark
	entry         Machine          // zero if the machine is not listed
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

// statusAndLease is status that also returns the lease of the status. It skips the status of a clone, and a damaged one.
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

// holds reports whether m has a slot of its group. The key of a slot has only the machine id, so the record must tell whether the
// slot is m's or a clone's. A damaged record cannot tell that, and so counts as m's.
func (k *machineKeys) holds(m *Machine) bool {
	if k.holder == nil {
		return false
	}
	r, err := DecodeHolder(k.holder)
	return err != nil || r.mayShareHost(machine.Identity{ID: m.ID, Group: m.Group, Hostname: m.Hostname})
}

func (s *Scope) entryKey(m *Machine) string { return s.prefix + entries + m.path() }
func (s *Scope) markKey(m *Machine) string  { return s.prefix + missingMarks + m.path() }

// listAlive returns the writes that bring the list up to date with a status: the entry if it has changed, and the deletion of the
// machine's mark if it was missing. Usually there are none.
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
