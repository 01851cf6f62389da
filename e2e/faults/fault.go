package main

import (
	"cmp"
	"context"
	"reflect"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/coordd/coordd/recipes/retry"
)

// Fault is an event that begins in a testbed and ends again.
type Fault struct {
	// Kind groups similar faults. Name is unique; users select faults by it.
	Kind, Name string
	// Alone says that no other fault may be active at the same time.
	Alone bool
	begin begin
}

// begin starts a fault. The testbed remains usable for other faults until end is called. detail describes the random choices.
type begin func(l *Testbed) (detail string, end func())

// harm begins a fault of one server.
type harm func(s *server) (end func())

// faultsFor returns all faults for a run.
func faultsFor(o Options) []Fault {
	faults := slices.Concat(linkFaults(), processFaults())
	if o.Members > 1 {
		faults = slices.Concat(faults, peerFaults(), splits(o.Members), groupFaults())
	}
	if o.Fleet {
		faults = append(faults, fleetFaults(o)...)
	} else if o.Members > 1 && !o.Change { // the member is removed and added again, which other changes would disturb
		faults = append(faults, alone(simple(wiped, aFollower.suffers(wipe)))...)
	}
	if o.Disks {
		faults = append(faults, diskFaults(o.Members)...)
	}
	return faults
}

// simple returns a fault whose name is also its kind.
func simple(name string, b begin) Fault { return Fault{Kind: name, Name: name, begin: b} }

// on returns a fault of this kind for each target.
func on(targets []target, kind string, h harm) (faults []Fault) {
	for _, t := range targets {
		faults = append(faults, Fault{Kind: kind, Name: kind + " " + t.name, begin: t.suffers(h)})
	}
	return faults
}

// alone returns the faults so that no other one may be active at the same time.
func alone(faults ...Fault) []Fault {
	for i := range faults {
		faults[i].Alone = true
	}
	return faults
}

// target selects the servers that a fault affects together.
type target struct {
	name   string
	choose func(*Testbed) []*server
}

var (
	theLeader   = target{"leader", func(l *Testbed) []*server { return []*server{l.leader()} }}
	aFollower   = target{"follower", func(l *Testbed) []*server { return []*server{l.follower()} }}
	aMember     = target{"member", func(l *Testbed) []*server { return l.shuffled()[:1] }}
	aQuorum     = target{"quorum", func(l *Testbed) []*server { return l.shuffled()[:len(l.first)/2+1] }}
	everyone    = target{"all", func(l *Testbed) []*server { return l.first }}
	theObserver = target{"observer", func(l *Testbed) []*server { return []*server{l.observer} }}
	aWorker     = target{"worker", func(l *Testbed) []*server { return []*server{l.workers[l.random.IntN(len(l.workers))]} }}
	eitherKind  = []target{theLeader, aFollower}
)

// suffers returns the begin of a fault that harms each server of the target.
func (t target) suffers(h harm) begin {
	return func(l *Testbed) (string, func()) {
		var names []string
		var ends []func()
		for _, s := range t.choose(l) {
			names, ends = append(names, s.Name), append(ends, h(s))
		}
		return strings.Join(names, " "), func() { endAll(ends) }
	}
}

// endAll ends faults, the last one first.
func endAll(ends []func()) {
	for _, end := range slices.Backward(ends) {
		end()
	}
}

// leader returns the member that claims to lead in the newest term, or any member if none does.
func (l *Testbed) leader() *server { return cmp.Or(l.claimant(), l.shuffled()[0]) }

// claimant is like leader, but returns nil if none claims to lead.
func (l *Testbed) claimant() *server {
	terms := make([]uint64, len(l.first)) // in which the members lead
	var asking sync.WaitGroup
	for i, s := range l.first {
		asking.Go(func() {
			if status, err := s.admin.Status(lasting(time.Second), s.ClientURL); err == nil && status.Leader == status.Header.MemberId {
				terms[i] = status.RaftTerm
			}
		})
	}
	asking.Wait()
	if newest := slices.Max(terms); newest > 0 {
		return l.first[slices.Index(terms, newest)]
	}
	return nil
}

// follower returns a member that is not the leader, if there is one.
func (l *Testbed) follower() *server {
	members := l.shuffled()
	if members[0] == l.leader() {
		return members[len(members)-1]
	}
	return members[0]
}

// shuffled returns the initial members in random order.
func (l *Testbed) shuffled() []*server {
	members := slices.Clone(l.first)
	l.random.Shuffle(len(members), reflect.Swapper(members))
	return members
}

// ticking repeats do until end is called. end waits until do has returned.
func ticking(do func(ctx context.Context)) (end func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() {
		for ctx.Err() == nil {
			do(ctx)
		}
	})
	return func() {
		cancel()
		running.Wait()
	}
}

// blinking returns a harm that begins and ends repeatedly. It lasts, and pauses, for one random length.
func blinking(h harm, minLength, maxLength time.Duration) harm {
	return func(s *server) func() {
		length := minLength + time.Duration(s.testbed.random.Int64N(int64(maxLength-minLength)))
		s.testbed.tell("every %v:", 2*length)
		return ticking(func(ctx context.Context) {
			end := h(s)
			retry.Sleep(ctx, length) // the fault ends early with the run
			end()
			retry.Sleep(ctx, length)
		})
	}
}
