package coordapi

import (
	"testing"
	"time"

	"github.com/coordd/coordd/proto/coordv1"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

func (r *harness) delete(t *testing.T, key string) (revision int64) {
	t.Helper()
	response, err := pb.NewKVClient(r.Conn).DeleteRange(t.Context(), &pb.DeleteRangeRequest{Key: []byte(key)})
	if err != nil {
		t.Fatal(err)
	}
	return response.Header.Revision
}

// TestTurnComesInOrder checks that a turn comes only when all earlier keys are deleted, in any order.
func TestTurnComesInOrder(t *testing.T) {
	r := newHarness(t, nil)
	if first := <-r.Enter(t, "q/d", time.Hour); first.GetTurn() == nil {
		t.Errorf("Enter into an empty queue returned %v, want a turn", first)
	}
	second := r.Enter(t, "q/c", time.Hour)
	r.AwaitWatchers(t, 2)
	third := r.Enter(t, "q/b", time.Hour)
	r.AwaitWatchers(t, 4)
	r.Put(t, "q/a", "")
	r.delete(t, "q/c")
	if gone := <-second; gone.GetTurn() != nil || !gone.GetTxn().GetSucceeded() {
		t.Errorf("Enter returned %v after its key was deleted, want no turn", gone)
	}
	r.AwaitWatchers(t, 2)
	freed := r.delete(t, "q/d")
	if got := <-third; got.GetTurn().GetRevision() != freed {
		t.Errorf("the last earlier key was deleted at revision %d, but Enter returned %v", freed, got)
	}
	r.AwaitWatchers(t, 0)
}

func TestTurnThatDoesNotComeInTime(t *testing.T) {
	r := newHarness(t, nil)
	r.Put(t, "q/a", "")
	if got := <-r.Enter(t, "q/b", time.Millisecond); got.GetTurn() != nil || !got.GetTxn().GetSucceeded() {
		t.Errorf("Enter behind another key returned %v, want no turn", got)
	}
	r.AwaitWatchers(t, 0)
}

// TestTurnOfATransactionThatFails checks that a failed transaction does not wait for a turn.
func TestTurnOfATransactionThatFails(t *testing.T) {
	r := newHarness(t, nil)
	r.Put(t, "q/a", "")
	never := &pb.Compare{Key: []byte("q/a"), Target: pb.Compare_VERSION, TargetUnion: &pb.Compare_Version{Version: 0}}
	response, err := coordv1.NewTurnsClient(r.Conn).Enter(t.Context(), &coordv1.EnterRequest{
		Txn: &pb.TxnRequest{Compare: []*pb.Compare{never}}, Queue: []byte("q/"), Key: []byte("q/a"), WaitMs: 1 << 31,
	})
	if err != nil || response.Turn != nil || response.Txn.Succeeded {
		t.Errorf("Enter returned %v, %v; want a failed transaction without a turn", response, err)
	}
}
