package coordd

import (
	"errors"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/proto/coordpb"
	"github.com/coordd/coordd/proto/coordv1"
)

// joiner is a machine with --join in this process.
type joiner struct {
	t *testing.T
	Config
	server *Server
}

func newJoiner(t *testing.T, name string) *joiner {
	j := &joiner{t: t, Config: machine(t, name)}
	t.Cleanup(j.stop)
	return j
}

// move gives the machine another address.
func (j *joiner) move() {
	j.ListenPeerURLs = []string{freeURL(j.t)}
	j.InitialAdvertisePeerURLs = j.ListenPeerURLs
}

func (j *joiner) stop() {
	if j.server != nil {
		j.server.Stop()
		j.server = nil
	}
}

// await runs the machine, as the command does, until it serves clients in a role.
func (j *joiner) await(observer bool) {
	j.t.Helper()
	timeout := time.After(time.Minute)
	for {
		var err error
		if j.server == nil {
			j.server, err = Start(j.Config, quiet)
		}
		if err == nil {
			var ready <-chan struct{}
			if j.server.storage.Observes() == observer {
				ready = j.server.Ready()
			}
			select {
			case <-ready:
				return
			case <-j.server.Failed():
				err = j.server.Err()
			case <-timeout:
				j.t.Fatalf("%s does not serve with observer = %t", j.Name, observer)
			}
		}
		if j.stop(); !errors.Is(err, ErrRestart) {
			j.t.Fatal(err)
		}
	}
}

// withLearner returns the only voter of a cluster, and a machine that it has admitted as a learner.
func withLearner(t *testing.T) (voter, learner *joiner) {
	voter, learner = newJoiner(t, "voter"), newJoiner(t, "learner")
	voter.await(false)
	paused := &coordv1.KeepRequest{Voters: new(uint32(3)), Paused: new(true)} // so that nobody else changes the members
	if _, err := voter.server.replica.Node.Propose(t.Context(), paused); err != nil {
		t.Fatal(err)
	}
	if _, err := voter.server.replica.Node.Propose(t.Context(), &pb.PutRequest{Key: []byte("k")}); err != nil {
		t.Fatal(err)
	}
	voter.stop()
	voter.Join = slices.Concat(voter.ListenPeerURLs, learner.ListenPeerURLs)
	learner.Join = voter.Join
	voter.await(false)
	learner.await(true)
	record := &coordpb.Member{Id: learner.server.storage.MemberID, PeerUrls: learner.ListenPeerURLs, IsLearner: true, Kept: true}
	if err := voter.server.clients.rpc.Etcd.Admit(t.Context(), record); err != nil {
		t.Fatal(err)
	}
	learner.await(false)
	return voter, learner
}

// TestMemberReturnsAsObserver has the reasons why the machine of a member must not continue as that member.
func TestMemberReturnsAsObserver(t *testing.T) {
	testenv.Long(t)
	for name, meanwhile := range map[string]func(t *testing.T, voter, m *joiner, id uint64) error{
		"it was removed, and no member is where it was": func(t *testing.T, voter, m *joiner, id uint64) error {
			_, err := voter.server.replica.Node.ProposeConfChange(t.Context(), &pb.MemberRemoveRequest{ID: id})
			voter.stop()
			voter.move()
			voter.await(false)
			m.Join = voter.ListenPeerURLs
			return err
		},
		"it was erased, and only its own address is listed": func(_ *testing.T, _, m *joiner, _ uint64) error {
			m.Join = m.ListenPeerURLs
			return os.RemoveAll(m.DataDir)
		},
		"it is rebuilt without its log": func(t *testing.T, _, m *joiner, _ uint64) error {
			return errors.Join(os.Truncate(firstSegment(t, m.layout()), 100), Rebuild(t.Context(), m.Config, quiet))
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			voter, m := withLearner(t)
			id := m.server.storage.MemberID
			m.stop()
			if err := meanwhile(t, voter, m, id); err != nil {
				t.Fatal(err)
			}
			m.await(true)
			if got, want := m.server.storage.ClusterID, voter.server.storage.ClusterID; got != want {
				t.Errorf("the machine is in cluster %x, want %x", got, want)
			}
		})
	}
}

// TestAdmittedLearnerServes checks that the clients of an observer can still write when it is about to vote.
func TestAdmittedLearnerServes(t *testing.T) {
	_, m := withLearner(t)
	conn, err := grpc.NewClient(strings.TrimPrefix(m.server.ClientURLs()[0], "http://"), grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if _, err := pb.NewKVClient(conn).Put(t.Context(), &pb.PutRequest{Key: []byte("k")}); err != nil {
		t.Error(err)
	}
}
