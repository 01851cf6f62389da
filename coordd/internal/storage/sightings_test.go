package storage

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/coordd/coordd/coordd/internal/cluster/identity"
	"github.com/coordd/coordd/coordd/internal/cluster/member"
	"github.com/coordd/coordd/coordd/internal/storage/datadir"
	"github.com/coordd/coordd/coordd/internal/storage/disk"
	"github.com/coordd/coordd/coordd/internal/storage/wal"
	"github.com/coordd/coordd/coordd/internal/transport/peer"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/kvcore/backend"
	"github.com/coordd/coordd/proto/coordpb"
)

const firstURL, secondURL, thirdURL, newURL = "http://192.0.2.1:2380", "http://192.0.2.2:2380", "http://192.0.2.3:2380", "http://192.0.2.9:2380"

func threeMembers() []*coordpb.Member {
	return []*coordpb.Member{{Id: 1, PeerUrls: []string{firstURL}}, {Id: 2, PeerUrls: []string{secondURL}}, {Id: 3, PeerUrls: []string{thirdURL}}}
}

// cannedNetwork has the results of calls by URL.
type cannedNetwork struct {
	identity.Network
	answers     map[string]*coordpb.MembersResponse
	tlsFailures map[string]string
}

func (n cannedNetwork) Members(_ context.Context, urls []string, _ *coordpb.MembersRequest) (answers []*coordpb.MembersResponse, _ map[string]string) {
	for _, url := range urls {
		answers = append(answers, n.answers[url])
	}
	return answers, n.tlsFailures
}

// answering returns a network in which only the machine at secondURL answers.
func answering(cluster uint64, m *coordpb.Machine) cannedNetwork {
	return cannedNetwork{answers: map[string]*coordpb.MembersResponse{secondURL: {ClusterId: cluster, Members: threeMembers(), Machine: m}}}
}

func serving(cluster uint64) cannedNetwork {
	return answering(cluster, &coordpb.Machine{Id: 2, LogId: 2, HasLeader: true})
}

const ownCluster, oldCluster = 7, 8

// listedMachine is the machine at firstURL, with --join.
type listedMachine struct {
	Config
	t *testing.T
}

// newListedMachine returns member 1 of a cluster with this many voters, or for 0 a machine without data.
func newListedMachine(t *testing.T, voters int) *listedMachine {
	self := []string{firstURL}
	m := &listedMachine{t: t, Config: Config{
		Dir: datadir.Layout{Data: filepath.Join(t.TempDir(), "Jo's data"), WAL: t.TempDir()}, FS: disk.OS(), LogOptions: wal.Options{SegmentSize: 16 << 10},
		Name: "a", PeerURLs: self, ListenPeerURLs: self, Join: []string{firstURL, secondURL, thirdURL},
		Network: cannedNetwork{}, Logger: slog.New(slog.DiscardHandler),
	}}
	if voters > 0 {
		s := m.open()
		defer s.Close()
		testenv.Must(t, s.createMember(&member.Cluster{ID: ownCluster, Self: 1, Members: threeMembers()[:voters]}, datadir.Beginning))
	}
	return m
}

// newRestoredMachine returns the only voter of a restored cluster.
func newRestoredMachine(t *testing.T) *listedMachine {
	m, members := newListedMachine(t, 1), threeMembers()[:1]
	store, err := backend.OpenBolt(m.Dir.Store())
	testenv.Must(t, err)
	defer store.Close()
	testenv.Must(t, kvcore.Rebase(store, kvcore.Origin{Index: 1, Term: 1, ConfState: member.ConfState(members), Members: members}))
	return m
}

func (m *listedMachine) open() *Storage {
	m.t.Helper()
	s, err := Open(m.Config)
	testenv.Must(m.t, err)
	return s
}

const goesOn = "the machine goes on"

// outcome returns goesOn, or why the machine still waits after many probes.
func (m *listedMachine) outcome(s *Storage) (why string) {
	if !s.Waits {
		return goesOn
	}
	for range 20 {
		var err error
		if why, err = s.Reconsider(m.t.Context()); errors.Is(err, ErrRestart) {
			return goesOn
		}
		testenv.Must(m.t, err)
	}
	return why
}

// start starts a process in a network. Its refusal or its outcome must contain a text.
func (m *listedMachine) start(n cannedNetwork, want string) (got string) {
	m.t.Helper()
	m.Network = n
	if s, err := Open(m.Config); err != nil {
		got = err.Error()
	} else {
		defer s.Close()
		got = m.outcome(s)
	}
	if !strings.Contains(got, want) {
		m.t.Fatalf("the start ends with %q, want %q", got, want)
	}
	return got
}

func TestSightingOutlastsRestartsAndSettings(t *testing.T) {
	m := newRestoredMachine(t)
	first := m.start(serving(oldCluster), "still serves")
	m.start(cannedNetwork{}, first)
	m.Join = m.PeerURLs
	m.start(cannedNetwork{}, first)
	m.Join = nil
	m.start(cannedNetwork{}, "Removing --join does not change that")
	m.Join, m.PeerURLs, m.MovedTo = []string{newURL}, []string{newURL}, []string{newURL}
	m.start(cannedNetwork{}, first)
	for _, m.Force = range []bool{true, false} {
		m.start(cannedNetwork{}, goesOn)
	}
}

func TestAdviceEmptiesTheMachine(t *testing.T) {
	m := newRestoredMachine(t)
	command := strings.Split(m.start(serving(oldCluster), "systemctl stop coordd"), "`")[1]
	if out, err := exec.CommandContext(t.Context(), "sh", "-c", "systemctl() { :; }; "+command).CombinedOutput(); err != nil {
		t.Fatalf("%s: %v: %s", command, err, out)
	}
	s := m.open()
	defer s.Close()
	if s.Store != nil || len(s.Sightings()) > 0 {
		t.Errorf("the machine still has data or sightings after %s", command)
	}
}

func TestRefusedForceStaysRefused(t *testing.T) {
	for name, tc := range map[string]struct {
		machine *listedMachine
		network cannedNetwork
		without string // the outcome without the flag
	}{
		"a member":           {newListedMachine(t, 3), serving(ownCluster), goesOn},
		"a leaderless voter": {newListedMachine(t, 3), answering(ownCluster, &coordpb.Machine{Id: 2, LogId: 2}), goesOn},
		"a restored machine": {newRestoredMachine(t), serving(oldCluster), "still serves"},
		"another secret":     {newRestoredMachine(t), cannedNetwork{tlsFailures: map[string]string{secondURL: "tls: bad certificate"}}, "may still serve"},
	} {
		t.Run(name, func(t *testing.T) {
			m := tc.machine
			m.t, m.Force = t, true
			m.start(cannedNetwork{}, m.start(tc.network, "only after a start without it"))
			m.Force = false
			m.start(cannedNetwork{}, tc.without)
			m.Force = true
			m.start(cannedNetwork{}, goesOn)
		})
	}
}

func TestEarlierMovedToIsNoDecision(t *testing.T) {
	for name, see := range map[string]func(*listedMachine){
		"a twin": func(m *listedMachine) { m.start(answering(ownCluster, &coordpb.Machine{Id: 1, LogId: 1}), "is a copy") },
		"a displacement": func(m *listedMachine) {
			s := m.open()
			defer s.Close()
			if err := s.Displace(); !errors.Is(err, ErrRestart) {
				m.t.Fatal(err)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			m, here := newListedMachine(t, 3), []string{newURL}
			m.PeerURLs, m.ListenPeerURLs, m.MovedTo = here, here, here
			see(m)
			m.start(cannedNetwork{}, "only after a start without it")
			m.MovedTo = nil
			m.start(cannedNetwork{}, "--moved-to "+newURL)
			m.MovedTo = here
			m.start(cannedNetwork{}, goesOn)
			m.MovedTo = nil
			m.start(cannedNetwork{}, goesOn)
		})
	}
}

func TestFailureOfTLSHoldsUntilThatMachineAnswers(t *testing.T) {
	m := newRestoredMachine(t)
	m.start(cannedNetwork{tlsFailures: map[string]string{secondURL: "tls: bad certificate"}}, "the same secret")
	m.start(cannedNetwork{}, "tls: bad certificate")
	m.start(answering(oldCluster, &coordpb.Machine{Id: 4, Applied: 100}), goesOn)
}

// An observer still reports a leader for a moment after the members were stopped.
func TestOnlyARepeatedReportOfAnObserverIsStored(t *testing.T) {
	for probes, want := range map[int]string{5: goesOn, 10: "still serves"} {
		m := newRestoredMachine(t)
		m.Network = answering(oldCluster, &coordpb.Machine{Id: 4, Applied: 100, HasLeader: true})
		s := m.open()
		for range probes {
			_, err := s.Reconsider(t.Context())
			testenv.Must(t, err)
		}
		testenv.Must(t, s.Close())
		m.start(cannedNetwork{}, want)
	}
}

func TestMachineWaitsWhileItCannotStoreASighting(t *testing.T) {
	m := newRestoredMachine(t)
	s := m.open()
	obstruction := filepath.Join(m.Dir.Member(), "sightings.partial")
	testenv.Must(t, os.MkdirAll(filepath.Join(obstruction, "directory"), 0o700))
	for _, s.Network = range []cannedNetwork{serving(oldCluster), {}} {
		if got := m.outcome(s); !strings.Contains(got, "cannot store") {
			t.Errorf("the outcome is %q", got)
		}
	}
	testenv.Must(t, os.RemoveAll(obstruction))
	m.outcome(s)
	testenv.Must(t, s.Close())
	m.start(cannedNetwork{}, "still serves")
}

// After a rollback, an earlier release may have voted with the data.
func TestSightingIsVoidOnceTheLogHasGrown(t *testing.T) {
	m := newRestoredMachine(t)
	m.start(serving(oldCluster), "still serves")
	s := m.open()
	testenv.Must(t, s.Log.Save(nil, []*raftpb.Entry{{Index: new(uint64(2)), Term: new(uint64(1))}}, true))
	testenv.Must(t, s.Close())
	m.start(cannedNetwork{}, goesOn)
}

func TestMemberThatHasYieldedWaits(t *testing.T) {
	m := newRestoredMachine(t)
	m.start(cannedNetwork{}, goesOn)
	s := m.open()
	saw := identity.Sightings{{Kind: identity.Serving, Cluster: oldCluster, Where: secondURL, Holders: []string{secondURL}}}
	if err := s.Yield(saw); !errors.Is(err, ErrRestart) {
		t.Fatal(err)
	}
	testenv.Must(t, s.Log.Save(nil, []*raftpb.Entry{{Index: new(uint64(2)), Term: new(uint64(1))}}, true))
	testenv.Must(t, s.Close())
	m.start(cannedNetwork{}, m.start(cannedNetwork{}, "still serves"))
	m.Force = true
	m.start(serving(oldCluster), "only after a start without it")
}

func TestMachineThatRanAloneMayDropAWrongList(t *testing.T) {
	m := newListedMachine(t, 1)
	m.Join = nil
	for _, tc := range []struct {
		kind identity.Kind
		want string
	}{{identity.OtherCluster, goesOn}, {identity.Twin, "give the flag again"}} {
		s := m.open()
		if advice := s.Advise(identity.Sighting{Kind: tc.kind}); strings.Contains(advice, "without that flag") != (tc.want == goesOn) {
			t.Errorf("the advice for %s is: %s", tc.kind, advice)
		}
		testenv.Must(t, errors.Join(s.Remember(identity.Sightings{{Kind: tc.kind}}), s.Close()))
		m.start(cannedNetwork{}, tc.want)
	}
}

func TestEmptyMachineKeepsItsSightingsUntilItJoins(t *testing.T) {
	m := newListedMachine(t, 0)
	s := m.open()
	testenv.Must(t, errors.Join(s.Remember(identity.Sightings{{Kind: identity.HasData, Where: secondURL}}), s.Close()))
	list := m.Join
	m.Join = nil
	m.start(cannedNetwork{}, "To begin an empty cluster instead")
	m.Join = list
	s = m.open()
	if len(s.Sightings()) != 1 {
		t.Errorf("after a restart, the sightings are %v", s.Sightings())
	}
	testenv.Must(t, errors.Join(s.Settle(&coordpb.MembersResponse{ClusterId: ownCluster}), s.Close()))
	testenv.Must(t, m.open().Close())
	if stored, err := m.Dir.Sightings(m.FS); err != nil || len(stored.Seen) > 0 {
		t.Errorf("after it has joined, the sightings are %v: %v", stored, err)
	}
}

// fullDisk takes new files, but no data in them.
type fullDisk struct{ disk.FS }

func (d fullDisk) Create(name string) (disk.File, error) {
	file, err := d.FS.Create(name)
	return fullFile{file}, err
}

type fullFile struct{ disk.File }

func (fullFile) WriteAt([]byte, int64) (int, error) { return 0, syscall.ENOSPC }

func TestSightingOutlastsAFullDisk(t *testing.T) {
	m := newRestoredMachine(t)
	m.FS = fullDisk{disk.OS()}
	living := answering(oldCluster, &coordpb.Machine{Id: 2, LogId: 2, HasLeader: true, Revision: 90})
	seen, _, failed := strings.Cut(m.start(living, "has revision 1, and the other machine had revision 90"), ". Also, ")
	if !failed {
		t.Fatalf("the full disk is not reported: %s", seen)
	}
	m.start(cannedNetwork{}, seen)
	m.Force = true
	m.start(living, "only after a start without it")
	m.FS = disk.OS()
	m.start(cannedNetwork{}, "only after a start without it")
	m.Force = false
	m.start(cannedNetwork{}, seen)
	for _, m.Force = range []bool{true, false} {
		m.start(cannedNetwork{}, goesOn)
	}
}

func TestEmptyClusterWarnsOfDataAside(t *testing.T) {
	for dir, want := range map[string]bool{"aside-1": true, "lost+found": false} {
		var log strings.Builder
		m := newListedMachine(t, 0)
		m.Logger = slog.New(slog.NewTextHandler(&log, nil))
		testenv.Must(t, os.MkdirAll(filepath.Join(m.Dir.Data, dir), 0o700))
		s := m.open()
		testenv.Must(t, errors.Join(s.Settle(nil), s.Close()))
		if strings.Contains(log.String(), "repeat the restore") != want {
			t.Errorf("beside %s, the log is: %s", dir, &log)
		}
	}
}

func TestListedMachineAdvisesNoSecondRestore(t *testing.T) {
	s := newListedMachine(t, 3).open()
	defer s.Close()
	err := (&peer.Server{Self: s.Self()}).Check(oldCluster, 2, 1, nil)
	if err == nil || strings.Contains(err.Error(), "restore") {
		t.Errorf("a caller of another cluster gets: %v", err)
	}
}
