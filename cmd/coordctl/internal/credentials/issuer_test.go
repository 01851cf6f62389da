package credentials

import (
	"net"
	"slices"
	"sync/atomic"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"github.com/coordd/coordd/cmd/coordctl/internal/cli"
	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/proto/storeerr"
)

func TestFolderNamesFutureVoters(t *testing.T) {
	machines, wanted := voterURLs(&coordv1.ObserveMembersResponse{
		Policy:  &coordv1.VoterPolicy{Voters: 3},
		Members: []*coordv1.MemberView{{ClientUrls: []string{"http://a:1", "https://127.0.0.1:1", "unix://socket"}}, {}},
		Observers: []*coordv1.Observer{
			{ClientUrls: []string{"https://barred:1"}, MayVote: true, Barred: true},
			{ClientUrls: []string{"https://reader:1"}},
			{ClientUrls: []string{"https://b:1"}, MayVote: true},
			{ClientUrls: []string{"https://c:1"}, MayVote: true},
			{ClientUrls: []string{"https://spare:1"}, MayVote: true},
		},
	})
	if got := clientURLs(slices.Concat(machines...)); wanted != 3 || !slices.Equal(got, []string{"https://a:1", "https://b:1", "https://c:1"}) {
		t.Errorf("endpoints %q for %d voters", got, wanted)
	}
}

// failingMembers answers its first calls with errors.
type failingMembers struct {
	coordv1.UnimplementedMembersServer
	failures []error
	calls    atomic.Int64
}

func (m *failingMembers) Observe(_ *coordv1.ObserveMembersRequest, stream grpc.ServerStreamingServer[coordv1.ObserveMembersResponse]) error {
	if call := int(m.calls.Add(1)); call <= len(m.failures) {
		return m.failures[call-1]
	}
	return stream.Send(&coordv1.ObserveMembersResponse{Members: []*coordv1.MemberView{{}}})
}

func TestObserveMembersRepeatsOnlyTransientErrors(t *testing.T) {
	listener, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server := grpc.NewServer()
	coordv1.RegisterMembersServer(server, &failingMembers{
		failures: []error{rpctypes.ErrGRPCPermissionDenied, rpctypes.ErrGRPCNoLeader, rpctypes.ErrGRPCLeaderChanged},
	})
	go func() { _ = server.Serve(listener) }() // it ends with Stop
	defer server.Stop()

	client, err := clientv3.New(clientv3.Config{Endpoints: []string{listener.Addr().String()}})
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	r := cli.Request{Client: client, Ctx: t.Context()}

	if _, err := observeMembers(r); !storeerr.Is(err, rpctypes.ErrPermissionDenied) {
		t.Errorf("after a denial: %v, want that denial", err)
	}
	if view, err := observeMembers(r); err != nil || len(view.GetMembers()) != 1 {
		t.Errorf("after an election: %v, %v; want the member", view, err)
	}
}
