package main

var joinSimulation = test{simTest, "./coordd/internal/sim", "TestJoin"}

// joins are defects of the rules by which a machine with --join knows what it is.
var joins = []mutant{
	mutate("join/log-deleted-on-address", "a voter at another address deletes its log when machines of its cluster answer", joinSimulation,
		edit{"coordd/internal/cluster/identity/decide.go", `	if twins := as(local, m.Self.GetId()); len(twins) > 0 {`, `	if len(local) > len(voters)/2 {
		return Decision{Do: Leave}
	}
	if twins := as(local, m.Self.GetId()); len(twins) > 0 {`},
		edit{"coordd/internal/storage/datadir/quarantine.go", `	return wal.Move(files, l.Log(), l.quarantinedLog(a))`, `	return wal.Remove(files, l.Log())`}),
	mutate("join/votes-anywhere", "a member votes at any address, so a copy votes beside its original", joinSimulation,
		edit{"coordd/internal/storage/move.go", `s.address.Displaced || !s.isWhereItVoted(stored)`, `false`}),
	mutate("join/old-address-accepted", "members accept a copy at the address that its original has left", joinSimulation,
		edit{"coordd/internal/transport/peer/origin.go", `	if o.Applied == 0 {`, `	if true {`}),
	mutate("join/swap-not-parked", "voters that have swapped addresses cannot update their records", joinSimulation,
		edit{"coordd/internal/cluster/replica/address.go", `!slices.Equal(p.RecordedURLs(), parked) {`, `!slices.Equal(parked, parked) {`}),
	mutate("join/list-not-called", "members do not call the list, so empty machines there found a second cluster", joinSimulation,
		edit{"coordd/internal/cluster/replica/presence.go", `	case !p.Observes() || p.round%observerRounds == 1 || len(p.OtherClusters()) > 0:`, `	case false:`}),
	mutate("join/second-cluster-unreported", "another cluster at a listed address is not reported", joinSimulation,
		edit{"coordd/internal/cluster/replica/presence.go", `	p.others.Store(&others)
`, ``}),
	mutate("join/goes-on-alone", "a machine that ran alone goes on alone under a list that names others", joinSimulation,
		edit{"coordd/internal/storage/move.go", `s.soleVoterCause() != identity.Joined || !s.isWhereItVoted(stored)`, `!s.isWhereItVoted(stored)`}),
	mutate("join/silence-is-permission", "a restored machine that has seen its cluster goes on when that falls silent", joinSimulation,
		edit{"coordd/internal/cluster/identity/solevoter.go", `	saw, reported := m.rivals(s)`, `	m.Seen = nil
	saw, reported := m.rivals(s)`}),
	mutate("join/sighting-not-stored", "a machine that waits forgets at a restart what it has seen", joinSimulation,
		edit{"coordd/internal/storage/sightings.go", `s.Dir.SaveSightings(s.FS, s.sightings)`, `s.Dir.SaveSightings(s.FS, datadir.Sightings{})`}),
	mutate("join/twin-forgotten", "a copy that has seen its original votes when that is off", joinSimulation,
		edit{"coordd/internal/cluster/identity/decide.go", `s.replies); obstacle != nil {`, `s.replies); len(saw) > 0 {`}),
	mutate("join/restore-not-followed", "observers stay with a cluster that is gone", joinSimulation,
		edit{"coordd/internal/cluster/replica/presence.go", `cluster != 0 && mayFollow &&`, `false && mayFollow &&`}),
}
