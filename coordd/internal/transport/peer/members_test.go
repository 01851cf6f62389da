package peer_test

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/coordd/coordd/coordd/internal/cluster/member"
	"github.com/coordd/coordd/coordd/internal/transport/peer"
	"github.com/coordd/coordd/proto/coordpb"
)

func TestMembersTakesTheFirstAnswerThatFits(t *testing.T) {
	r := newReceiver(t)
	asked := []*coordpb.Member{
		{Name: "away", PeerUrls: []string{"http://127.0.0.1:1"}}, // where nothing listens
		{Name: "bob", PeerUrls: []string{"http://" + r.address}},
	}
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	got, err := peer.Members(ctx, nil, asked, func(*coordpb.MembersResponse) error { return nil })
	if err != nil || got.ClusterId != cluster || len(got.Members) != 1 || got.Members[0].Id != bob {
		t.Errorf("Members returns %v, %v; want bob as the only member", got, err)
	}
	unfit := errors.New("unfit")
	if _, err := peer.Members(ctx, nil, asked, func(*coordpb.MembersResponse) error { return unfit }); !errors.Is(err, unfit) {
		t.Errorf("Members when the caller refuses the answer: %v, want the refusal", err)
	}
	if _, err := peer.Members(ctx, nil, asked[:1], nil); !errors.Is(err, peer.ErrNoAnswer) {
		t.Errorf("Members when no member answers: %v, want ErrNoAnswer", err)
	}
}

func TestRemovedMemberIsTold(t *testing.T) {
	r := newReceiver(t)
	tr := newTransport(t, func(c *peer.Config) { c.MemberID = eve })
	tr.add(r)
	await(t, tr.removed)
	answers := slices.Collect(peer.Self{ClusterID: cluster, MemberID: eve}.AskHasRun(t.Context(), []*coordpb.Member{{Id: bob, PeerUrls: []string{"http://" + r.address}}}))
	if len(answers) != 1 || !errors.Is(answers[0].Err, peer.ErrRemoved) {
		t.Errorf("AskHasRun for a removed member: %v, want ErrRemoved", answers)
	}
}

// A connected member learns about its removal with its next message.
func TestMemberRemovedWhileConnectedIsTold(t *testing.T) {
	r := newReceiver(t)
	tr := newTransport(t, nil)
	tr.add(r)
	tr.connected()
	r.aliceRemoved.Store(true)
	tr.Send([]*raftpb.Message{message(raftpb.MsgHeartbeat, 0)})
	await(t, tr.removed)
	select {
	case m := <-r.stepped:
		t.Errorf("raft got %v from a removed member", m)
	default:
	}
}

// An erased cluster has the IDs of the old one, so its removals are not about a caller with other logs.
func TestRemovalNeedsTheSameLogs(t *testing.T) {
	server := &peer.Server{
		Self:    peer.Self{ClusterID: cluster, MemberID: bob},
		Removed: func(uint64) bool { return true },
		OnHandshake: func(_ uint64, logs member.Logs) error {
			if logs.Differ(member.Logs{bob: 1}) != 0 {
				return errors.New("other logs")
			}
			return nil
		},
	}
	for _, c := range []struct {
		logs   member.Logs
		isTold bool
	}{{nil, true}, {member.Logs{eve: 7}, true}, {member.Logs{bob: 1}, true}, {member.Logs{bob: 2}, false}} {
		if err := server.Check(cluster, eve, bob, c.logs); err == nil || errors.Is(err, peer.ErrRemoved) != c.isTold {
			t.Errorf("a removed caller with the logs %v gets %v", c.logs, err)
		}
	}
}
