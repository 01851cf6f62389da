package main

import (
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"

	"github.com/coordd/coordd/cmd/coordctl/internal/exit"
	"github.com/coordd/coordd/proto/coordv1"
)

// serveRestore starts a server whose key k1 is written, k2 is changed by somebody else, and k3 is refused. It answers for
// one key at a time, up to last.
func serveRestore(t *testing.T, last string) (endpoint string) {
	const base = 9
	return serve(t, func(_ any, stream grpc.ServerStream) error {
		ask := new(coordv1.RestoreRequest)
		if err := stream.RecvMsg(ask); err != nil {
			return err
		}
		key, outcome, next := "k1", coordv1.RestoreOutcome_RESTORE_OUTCOME_CREATED, "k2"
		switch string(ask.Key) {
		case "k2":
			key, outcome, next = "k2", coordv1.RestoreOutcome_RESTORE_OUTCOME_CONFLICT, "k3"
			if len(ask.RangeEnd) > 0 && ask.BaseRevision != base {
				t.Errorf("the second call has the base revision %d, want that of the first", ask.BaseRevision)
			}
		case "k3":
			return rpctypes.ErrGRPCPermissionDenied
		}
		if key == last {
			next = ""
		}
		return stream.SendMsg(&coordv1.RestoreResponse{
			Keys: []*coordv1.RestoredKey{{Key: []byte(key), Outcome: outcome}}, NextKey: []byte(next), BaseRevision: base,
		})
	})
}

// TestUndoSaysWhatIsLeft checks the output and the exit code if not all keys were restored.
func TestUndoSaysWhatIsLeft(t *testing.T) {
	t.Parallel()
	const both = "created k1\nskipped k2: somebody has changed it meanwhile\n"
	for _, c := range []struct{ last, args, stdout, stderr string }{
		{"k2", "k --prefix", both, "1 written, 1 skipped"},
		{"k3", "k --prefix", both, "run the command again with --rev 5\nError: etcdserver: permission denied\nHint:"},
		{"k2", "k2", "", "meanwhile; nothing was written"},
	} {
		code, stdout, stderr := runLine(t, "--endpoints "+serveRestore(t, c.last)+" undo --rev 5 "+c.args)
		if code != exit.Failure || stdout != c.stdout || !strings.Contains(stderr, c.stderr) {
			t.Errorf("undo %s, up to %s: exit code %d, stdout %q, stderr %q", c.args, c.last, code, stdout, stderr)
		}
	}
}
