// Package roster answers an operator's questions about the machines of a cluster, from what they report.
//
//	roster.go    which machine a name or an ID means
//	risk.go      whether the cluster can lose another machine
//	recovery.go  what to do without a majority
//	survivor.go  whether to force a survivor or to restore the backup
package roster

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/coordd/coordd/coordd/internal/cluster/member"
	"github.com/coordd/coordd/proto/coordpb"
	"github.com/coordd/coordd/proto/coordv1"
)

// ErrNoMachine says that a word is neither the name nor the ID of a machine.
var ErrNoMachine = errors.New("no member or running observer has the name or the ID")

// Machine is a member or an observer.
type Machine struct {
	// IDs has that of the member first. A machine has a second one if it runs as an observer while its record remains.
	IDs      []uint64
	Name     string
	IsMember bool
	peerURLs []string
}

// Roster has each machine once.
type Roster []Machine

// New returns the machines that are members or run as observers.
func New(members []*coordpb.Member, observers []*coordv1.Observer) (r Roster) {
	for _, m := range members {
		r = append(r, Machine{IDs: []uint64{m.GetId()}, Name: m.GetName(), IsMember: true, peerURLs: m.GetPeerUrls()})
	}
	for _, o := range observers {
		at := slices.IndexFunc(r, func(m Machine) bool { return m.runs(o) })
		switch {
		case at < 0:
			r = append(r, Machine{IDs: []uint64{o.GetId()}, Name: o.GetName(), peerURLs: o.GetPeerUrls()})
		case !slices.Contains(r[at].IDs, o.GetId()):
			r[at].IDs = append(r[at].IDs, o.GetId())
		}
	}
	return r
}

// runs reports whether an observer is on this machine.
func (m Machine) runs(o *coordv1.Observer) bool {
	if m.IDs[0] == o.GetId() {
		return true
	}
	sameURL := func(url string) bool { return slices.Contains(m.peerURLs, url) }
	if !m.IsMember && o.GetMayVote() && !slices.ContainsFunc(o.GetPeerUrls(), sameURL) { // a clone
		return false
	}
	return m.Name == o.GetName() && (sameMachine(m.IDs[0], o.GetId()) || o.GetMayVote() && slices.ContainsFunc(o.GetPeerUrls(), sameURL))
}

func sameMachine(a, b uint64) bool { return member.MachineOf(a) == member.MachineOf(b) }

// Where returns the machines that fulfill a condition.
func (r Roster) Where(holds func(Machine) bool) (found Roster) {
	for _, m := range r {
		if holds(m) {
			found = append(found, m)
		}
	}
	return found
}

func (r Roster) named(name string) Roster {
	return r.Where(func(m Machine) bool { return name != "" && m.Name == name })
}

// name returns the name of the machine with an ID, and whether no other machine has it.
func (r Roster) name(id uint64) (name string, unique bool) {
	if at := slices.IndexFunc(r, func(m Machine) bool { return slices.Contains(m.IDs, id) }); at >= 0 {
		name = r[at].Name
	}
	return name, len(r.named(name)) == 1
}

// Label names a machine for people: by its name, and by its ID if the name does not tell.
func (r Roster) Label(id uint64) string {
	switch name, unique := r.name(id); {
	case unique:
		return name
	case name == "":
		return fmt.Sprintf("%x", id)
	default:
		return fmt.Sprintf("%s (%x)", name, id)
	}
}

// Entry returns what VoterPolicy.barred stores for a machine: its name, which earlier releases understand too, or its ID if
// the name repeats.
func (r Roster) Entry(id uint64) string {
	if name, unique := r.name(id); unique {
		return name
	}
	return idEntry(id)
}

func idEntry(id uint64) string { return fmt.Sprintf("%016x", id) }

// bars reports whether an entry of VoterPolicy.barred means a member or observer. An ID means all IDs of its machine.
func bars(entry string, id uint64, name string) bool {
	stored, err := strconv.ParseUint(entry, 16, 64)
	return entry == name || err == nil && entry == idEntry(stored) && sameMachine(stored, id)
}

// Barred reports whether a member or observer must not vote.
func Barred(policy *coordv1.VoterPolicy, id uint64, name string) bool {
	return slices.ContainsFunc(policy.GetBarred(), func(entry string) bool { return bars(entry, id, name) })
}

// Bar returns the entry for the machine that an operator names. It fails unless the word means exactly one machine, or one
// that is barred already and may be gone.
func (r Roster) Bar(policy *coordv1.VoterPolicy, word string) (entry string, err error) {
	switch named := r.named(word); {
	case len(named) > 1:
		return "", named.ambiguous()
	case len(named) == 1, slices.Contains(policy.GetBarred(), word):
		return word, nil
	}
	if id, err := strconv.ParseUint(word, 16, 64); err == nil {
		if slices.Contains(policy.GetBarred(), idEntry(id)) {
			return idEntry(id), nil
		}
		if slices.ContainsFunc(r, func(m Machine) bool { return slices.Contains(m.IDs, id) }) {
			return r.Entry(id), r.checkDistinct(id)
		}
	}
	return "", fmt.Errorf("%w %q; `coordctl endpoint status --cluster -w table` shows them", ErrNoMachine, word)
}

// checkDistinct fails if the entry for a machine would bar another one too. Observers from one disk image have such IDs.
func (r Roster) checkDistinct(id uint64) error {
	entry := r.Entry(id)
	if hit := r.Where(func(m Machine) bool { return bars(entry, m.IDs[0], m.Name) }); len(hit) > 1 {
		return fmt.Errorf("%d machines with the name %q run on copies of one data directory, so a bar would hit all; rename them, or empty the directory of the copy",
			len(hit), hit[0].Name)
	}
	return nil
}

// Allow returns the entries that bar the machine that an operator names. If there are none, it returns the word itself.
func (r Roster) Allow(policy *coordv1.VoterPolicy, word string) (entries []string, err error) {
	if slices.Contains(policy.GetBarred(), word) {
		return []string{word}, nil
	}
	var id uint64
	switch named := r.named(word).Where(func(m Machine) bool { return Barred(policy, m.IDs[0], m.Name) }); {
	case len(named) > 1:
		return nil, named.ambiguous()
	case len(named) == 1:
		id = named[0].IDs[0]
	default:
		if id, err = strconv.ParseUint(word, 16, 64); err != nil {
			return []string{word}, nil
		}
	}
	var name string
	if found := r.Where(func(m Machine) bool { return slices.Contains(m.IDs, id) || sameMachine(m.IDs[0], id) }); len(found) > 0 { // its ID changes with its role
		name = found[0].Name
	}
	entries = slices.DeleteFunc(slices.Clone(policy.GetBarred()), func(entry string) bool { return !bars(entry, id, name) })
	if len(entries) == 0 {
		return []string{word}, nil
	}
	return entries, nil
}

// ambiguous returns the error for machines with the same name.
func (r Roster) ambiguous() error {
	var choices []string
	for _, m := range r {
		choices = append(choices, fmt.Sprintf("%x (%s)", m.IDs[0], strings.Join(m.peerURLs, ",")))
	}
	return fmt.Errorf("%d machines have the name %q; give one of their IDs: %s", len(r), r[0].Name, strings.Join(choices, ", "))
}
