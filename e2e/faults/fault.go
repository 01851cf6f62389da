package main

import (
	"context"
	"slices"

	"github.com/coordd/coordd/e2e/cluster"
)

// Fault is an event that begins in a lab and ends again.
type Fault struct {
	// Kind groups similar faults. Name is unique; users select faults by it.
	Kind, Name string
	// Alone says that no other fault may be active at the same time.
	Alone bool
	begin begin
}

// begin starts a fault. The lab remains usable for other faults until end is called; that may be after ctx has ended.
// detail describes the random choices.
type begin func(ctx context.Context, l *Lab) (detail string, end func())

// faultsFor returns all faults for a run.
func faultsFor(o Options) []Fault {
	faults := slices.Concat(linkFaults(), workerFaults(), processFaults())
	if o.Members > 1 {
		faults = slices.Concat(faults, peerFaults(), splits(o.Members), groupFaults())
	}
	if o.Fleet {
		faults = append(faults, fleetFaults()...)
	} else if o.Members > 1 {
		faults = append(faults, Fault{Kind: wiped, Name: wiped, begin: wipe, Alone: true})
	}
	if o.Disks {
		faults = append(faults, diskFaults(o.Members)...)
	}
	return faults
}

// simple returns a fault whose name is also its kind.
func simple(name string, b begin) Fault { return Fault{Kind: name, Name: name, begin: b} }

// target selects the members that a fault affects together.
type target struct {
	name   string
	choose func(context.Context, *Lab) []*cluster.Member
}

var (
	theLeader   = target{"leader", func(ctx context.Context, l *Lab) []*cluster.Member { return []*cluster.Member{l.leader(ctx)} }}
	aFollower   = target{"follower", func(ctx context.Context, l *Lab) []*cluster.Member { return []*cluster.Member{l.follower(ctx)} }}
	theObserver = target{"observer", func(_ context.Context, l *Lab) []*cluster.Member { return []*cluster.Member{l.observer} }}
	aQuorum     = target{"quorum", func(_ context.Context, l *Lab) []*cluster.Member { return l.majority() }}
	everyone    = target{"all", func(_ context.Context, l *Lab) []*cluster.Member { return l.first }}
	eitherKind  = []target{theLeader, aFollower}
)

// host returns the name of the host of the first one, which is the member's name.
func (t target) host(ctx context.Context, l *Lab) string { return t.choose(ctx, l)[0].Name }

// ticking repeats do until end is called. end waits until do has returned.
func ticking(do func(ctx context.Context)) (end func()) {
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	go func() {
		defer close(done)
		for ctx.Err() == nil {
			do(ctx)
		}
	}()
	return func() {
		cancel()
		<-done
	}
}
