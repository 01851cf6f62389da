package main

import (
	"errors"
	"os"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// A server keeps its address and its certificate here. A machine moves when its data directory goes to another server.

// identityFaults returns the faults after which an address is no proof of who runs there.
func identityFaults(o Options) []Fault {
	faults := []Fault{
		simple("all machines move", withVoters(moveAll)),
		simple("a voter moves", withVoters(moveVoter)),
		simple("fresh copy", withVoters(startCopy(func(*Testbed, []*pb.Member) {}))),
		simple("old copy", withVoters(startCopy(moveAll))),
	}
	if o.Spares >= o.Members {
		faults = append(faults, simple("listed machines return empty", withVoters(eraseListed)))
	}
	return faults
}

// withVoters returns a fault that begins in a fleet with all its voters, and lasts until the fleet has them again.
func withVoters(do func(l *Testbed, voters []*pb.Member)) begin {
	return func(l *Testbed) (string, func()) {
		if voters := l.awaitVoters(0); voters != nil {
			do(l, voters)
		}
		return "", func() { l.awaitVoters(0) }
	}
}

// moveAll gives each machine the address of another one, as DHCP may after a power cut.
func moveAll(l *Testbed, _ []*pb.Member) { l.rotate(l.shuffled()) }

// moveVoter lets a voter and an observer swap their addresses.
func moveVoter(l *Testbed, voters []*pb.Member) {
	l.rotate([]*server{l.machineOf(voters[l.random.IntN(len(voters))]), l.spare(voters)})
}

// rotate kills servers, and starts each with the data of the next one.
func (l *Testbed) rotate(servers []*server) {
	_, restart := target{choose: func(*Testbed) []*server { return servers }}.suffers((*server).kill)(l)
	free := servers[0].DataDir + ".moving"
	l.check(os.Rename(servers[0].DataDir, free))
	for i, s := range servers[1:] {
		l.check(os.Rename(s.DataDir, servers[i].DataDir))
	}
	l.check(os.Rename(free, servers[len(servers)-1].DataDir))
	restart()
}

// spare returns a machine without a vote.
func (l *Testbed) spare(voters []*pb.Member) *server {
	return slices.DeleteFunc(l.shuffled(), func(s *server) bool {
		return slices.ContainsFunc(voters, func(v *pb.Member) bool { return l.machineOf(v) == s })
	})[0]
}

// startCopy returns a fault that copies the directory of a voter, lets something happen, and starts the copy on a spare machine.
// The original runs by then: otherwise the copy could not always be detected.
func startCopy(meanwhile func(*Testbed, []*pb.Member)) func(*Testbed, []*pb.Member) {
	return func(l *Testbed, voters []*pb.Member) {
		original := l.machineOf(voters[l.random.IntN(len(voters))])
		copied := original.DataDir + ".copy"
		restart := original.kill()
		l.check(os.CopyFS(copied, os.DirFS(original.DataDir)))
		restart()
		meanwhile(l, voters)
		voters = l.awaitVoters(0)
		if voters == nil {
			return
		}
		s := l.spare(voters)
		restart = s.kill()
		l.check(errors.Join(os.RemoveAll(s.DataDir), os.Rename(copied, s.DataDir)))
		restart()
	}
}

// eraseListed loses one listed machine after the other, and starts them together when the votes are elsewhere. They must not found
// a second cluster, whose history would be another one.
func eraseListed(l *Testbed, voters []*pb.Member) {
	var restarts []func()
	for _, s := range l.first[:l.Members] {
		lost := uint64(0)
		if at := slices.IndexFunc(voters, func(v *pb.Member) bool { return l.machineOf(v) == s }); at >= 0 {
			lost = voters[at].ID
		}
		restarts = append(restarts, s.kill())
		s.removeData()
		voters = l.awaitVoters(lost)
	}
	endAll(restarts)
}
