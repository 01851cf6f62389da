package etcdapi

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"slices"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/coordd/coordd/coordd/internal/api/apitest"
	"github.com/coordd/coordd/coordd/internal/api/rpc"
	"github.com/coordd/coordd/coordd/internal/cluster/maintenance"
	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/kvcore/backend"
)

func TestAlarms(t *testing.T) {
	r := newHarness(t, nil)
	const raise, lift, list = pb.AlarmRequest_ACTIVATE, pb.AlarmRequest_DEACTIVATE, pb.AlarmRequest_GET
	r.Alarm(t, raise, 7, pb.AlarmType_NOSPACE)
	r.Alarm(t, raise, 8, pb.AlarmType_CORRUPT)
	if got := r.Alarm(t, list, 0, pb.AlarmType_NONE); len(got) != 2 {
		t.Errorf("the alarms are %v, want 2", got)
	}
	if got := r.Alarm(t, list, 0, pb.AlarmType_CORRUPT); len(got) != 1 || got[0].MemberID != 8 {
		t.Errorf("the CORRUPT alarms are %v, want only that of member 8", got)
	}
	got, err := r.Client.Status(t.Context(), r.Conn.Target())
	if err != nil || !slices.Equal(got.Errors, []string{"memberID:7 alarm:NOSPACE", "memberID:8 alarm:CORRUPT"}) {
		t.Errorf("Status returned the errors %q, %v", got.Errors, err)
	}
	_, err = r.Client.Put(t.Context(), "a", "b")
	if !errors.Is(err, rpctypes.ErrNoSpace) {
		t.Errorf("a put during a NOSPACE alarm returned %v", err)
	}
	if _, err := r.Client.Delete(t.Context(), "a"); err != nil {
		t.Errorf("a delete during a NOSPACE alarm failed: %v", err)
	}
	if _, err := r.Client.AlarmDisarm(t.Context(), &clientv3.AlarmMember{}); err != nil { // disarms all alarms
		t.Fatal(err)
	}
	if got := r.Alarm(t, list, 0, pb.AlarmType_NONE); len(got) != 0 {
		t.Errorf("after all alarms were disarmed, the alarms are %v", got)
	}
	r.Put(t, "a", "b")
	r.Alarm(t, lift, 7, pb.AlarmType_NOSPACE)
	for _, bad := range []*pb.AlarmRequest{{Action: 7, Alarm: pb.AlarmType_NOSPACE}, {Action: raise, Alarm: 77}} {
		if _, err := pb.NewMaintenanceClient(r.Conn).Alarm(t.Context(), bad); status.Code(err) != codes.InvalidArgument {
			t.Errorf("Alarm(%v) returned %v, want InvalidArgument", bad, err)
		}
	}
}

// TestCorruptMemberServesNoData checks that a CORRUPT alarm ends data streams and refuses data calls. Calls that are
// needed for the repair still work, and all calls work again when the alarm is disarmed.
func TestCorruptMemberServesNoData(t *testing.T) {
	for name, member := range map[string]uint64{"this member": apitest.MemberID, "no member": 0} {
		t.Run(name, func(t *testing.T) {
			r := newHarness(t, nil)
			r.Put(t, "a", "b")
			stream := r.Watch(t)
			stream.Create(&pb.WatchCreateRequest{Key: []byte("a")})
			stream.Next()
			r.Alarm(t, pb.AlarmRequest_ACTIVATE, member, pb.AlarmType_CORRUPT)
			_, err := stream.Recv()
			apitest.WantStatus(t, "an open watch", err, rpctypes.ErrGRPCCorrupt)
			for what, call := range map[string]func(ctx context.Context) error{
				"get": func(ctx context.Context) error { _, err := r.Client.Get(ctx, "a"); return err },
				"serializable get": func(ctx context.Context) error {
					_, err := r.Client.Get(ctx, "a", clientv3.WithSerializable())
					return err
				},
				"put":     func(ctx context.Context) error { _, err := r.Client.Put(ctx, "a", "c"); return err },
				"delete":  func(ctx context.Context) error { _, err := r.Client.Delete(ctx, "a"); return err },
				"compact": func(ctx context.Context) error { _, err := r.Client.Compact(ctx, 1); return err },
				"grant":   func(ctx context.Context) error { _, err := r.Client.Grant(ctx, 5); return err },
				"leases":  func(ctx context.Context) error { _, err := r.Client.Leases(ctx); return err },
				"watch":   func(ctx context.Context) error { resp := <-r.Client.Watch(ctx, "a"); return resp.Err() },
			} {
				if err := call(t.Context()); !errors.Is(err, rpctypes.ErrCorrupt) {
					t.Errorf("%s on a corrupt member returned %v", what, err)
				}
			}
			if _, err := r.Client.HashKV(t.Context(), r.Conn.Target(), 0); err != nil {
				t.Errorf("HashKV on a corrupt member failed: %v", err)
			}
			if _, _, err := r.snapshot(t); err != nil {
				t.Errorf("Snapshot on a corrupt member failed: %v", err)
			}
			r.Alarm(t, pb.AlarmRequest_DEACTIVATE, member, pb.AlarmType_CORRUPT)
			r.Put(t, "a", "d")
		})
	}
	r := newHarness(t, nil)
	r.Alarm(t, pb.AlarmRequest_ACTIVATE, apitest.MemberID+1, pb.AlarmType_CORRUPT)
	r.Put(t, "a", "another member is in doubt")
}

func TestQuotaIsChecked(t *testing.T) {
	r := newHarness(t, func(cfg *rpc.Config) {
		cfg.Quota = &maintenance.Quota{Member: maintenance.NewMember(cfg.Node, cfg.Store, cfg.Logger), Bytes: 1 << 20}
	})
	var err error
	puts := 0
	for value := string(make([]byte, 50<<10)); err == nil && puts < 100; puts++ {
		_, err = r.Client.Put(t.Context(), "a", value)
	}
	if !errors.Is(err, rpctypes.ErrNoSpace) || puts < 10 || puts > 21 {
		t.Fatalf("after %d puts of 50 KiB with a quota of 1 MiB: %v", puts, err)
	}
	if got := r.Alarm(t, pb.AlarmRequest_GET, 0, pb.AlarmType_NONE); len(got) != 1 || got[0].MemberID != apitest.MemberID {
		t.Errorf("the alarms are %v, want one of this member", got)
	}
	got, err := r.Client.Status(t.Context(), r.Conn.Target())
	if err != nil || got.DbSizeQuota != 1<<20 {
		t.Errorf("Status returned a quota of %d bytes, %v; want 1 MiB", got.DbSizeQuota, err)
	}
	if _, err := r.Client.Compact(t.Context(), got.Header.Revision, clientv3.WithCompactPhysical()); err != nil {
		t.Fatal(err)
	}
	if _, err := r.Client.Defragment(t.Context(), r.Conn.Target()); err != nil {
		t.Fatal(err)
	}
	r.Alarm(t, pb.AlarmRequest_DEACTIVATE, apitest.MemberID, pb.AlarmType_NOSPACE)
	r.Put(t, "a", "b")
}

// TestDefragmentationOutlastsDeadline checks that a defragmentation continues after the caller's deadline, but ends
// when the caller disconnects or the server stops.
func TestDefragmentationOutlastsDeadline(t *testing.T) {
	started, release, ended := make(chan struct{}), make(chan struct{}), make(chan error, 1)
	r := newHarness(t, func(cfg *rpc.Config) {
		cfg.Defragment = func(ctx context.Context, _ func(done, total int64)) error {
			started <- struct{}{}
			select {
			case <-release:
			case <-ctx.Done():
			}
			ended <- ctx.Err()
			return ctx.Err()
		}
	})
	client := pb.NewMaintenanceClient(r.Conn)
	short, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
	defer cancel()
	answered := make(chan error, 1)
	defragment := func(ctx context.Context) {
		_, err := client.Defragment(ctx, &pb.DefragmentRequest{})
		answered <- err
	}
	go defragment(short)
	<-started
	if err := <-answered; status.Code(err) != codes.DeadlineExceeded {
		t.Errorf("Defragment returned %v at its deadline", err)
	}
	close(release)
	if err := <-ended; err != nil {
		t.Errorf("the caller's deadline ended the defragmentation: %v", err)
	}
	release = make(chan struct{})
	away, leave := context.WithCancel(t.Context())
	go defragment(away)
	<-started
	leave()
	<-answered
	if err := <-ended; !errors.Is(err, context.Canceled) {
		t.Errorf("after the caller disconnected, the defragmentation ended with %v", err)
	}
	go defragment(t.Context())
	<-started
	go r.server.Stop(time.Minute)
	if err := <-ended; !errors.Is(err, context.Canceled) {
		t.Errorf("when the server stopped, the defragmentation ended with %v", err)
	}
	<-answered
}

// snapshot reads a whole snapshot and its checksum.
func (r *harness) snapshot(t *testing.T) (file, sum []byte, err error) {
	t.Helper()
	stream, err := pb.NewMaintenanceClient(r.Conn).Snapshot(t.Context(), &pb.SnapshotRequest{})
	if err != nil {
		return nil, nil, err
	}
	var last *pb.SnapshotResponse
	for {
		response, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			return file, last.GetBlob(), nil
		}
		if err != nil {
			return nil, nil, err
		}
		if response.Version != kvcore.StorageVersion {
			t.Errorf("a chunk has version %q", response.Version)
		}
		if last != nil {
			file = append(file, last.Blob...)
			if before := int64(last.RemainingBytes); before != int64(response.RemainingBytes)+int64(len(response.Blob)) && before != 0 {
				t.Errorf("RemainingBytes changed from %d to %d with a chunk of %d bytes", before, response.RemainingBytes, len(response.Blob))
			}
		}
		last = response
	}
}

// TestSnapshotHasAcknowledgedWrites checks that each snapshot is valid and contains the write immediately before
// it.
func TestSnapshotHasAcknowledgedWrites(t *testing.T) {
	r := newHarness(t, nil)
	for i := range 10 {
		want := r.Put(t, fmt.Sprint(i), string(make([]byte, 20<<10)))
		file, sum, err := r.snapshot(t)
		if err != nil {
			t.Fatal(err)
		}
		if digest := sha256.Sum256(file); !bytes.Equal(digest[:], sum) {
			t.Fatalf("the server sent the checksum %x, but the file has %x", sum, digest)
		}
		b, err := backend.RestoreMemory(bytes.NewReader(file))
		if err != nil {
			t.Fatal(err)
		}
		s, err := kvcore.Open(b, kvcore.Defaults())
		if err != nil {
			t.Fatal(err)
		}
		if s.Revision() != want {
			t.Errorf("the snapshot has revision %d, but it follows an acknowledged put at %d", s.Revision(), want)
		}
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
	}
}

// TestSlowSnapshotDoesNotBlockWrites checks that writes and flushes continue while a client does not read its snapshot.
func TestSlowSnapshotDoesNotBlockWrites(t *testing.T) {
	r := newHarness(t, nil)
	for i := range 20 {
		r.Put(t, fmt.Sprint(i), string(make([]byte, 100<<10)))
	}
	stream, err := pb.NewMaintenanceClient(r.Conn).Snapshot(t.Context(), &pb.SnapshotRequest{})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := stream.Recv(); err != nil {
		t.Fatal(err)
	}
	r.Put(t, "a", "b")
	if err := r.Node.AwaitFlush(t.Context()); err != nil {
		t.Fatal(err)
	}
	r.Put(t, "a", "c")
}

// TestSnapshotWithoutQuorum checks that a member without a quorum still sends a snapshot of its own state.
func TestSnapshotWithoutQuorum(t *testing.T) {
	r := newHarness(t, nil, 0x1, 0x2)
	if file, _, err := r.snapshot(t); err != nil || len(file) == 0 {
		t.Errorf("without a quorum, Snapshot sent %d bytes, %v", len(file), err)
	}
}

func TestDowngrade(t *testing.T) {
	r := newHarness(t, nil)
	downgrade := func(action pb.DowngradeRequest_DowngradeAction, version string) error {
		_, err := pb.NewMaintenanceClient(r.Conn).Downgrade(t.Context(), &pb.DowngradeRequest{Action: action, Version: version})
		return err
	}
	for _, c := range []struct {
		version string
		want    error
	}{
		{"x", rpctypes.ErrGRPCWrongDowngradeVersionFormat},
		{"", rpctypes.ErrGRPCWrongDowngradeVersionFormat},
		{"3", rpctypes.ErrGRPCWrongDowngradeVersionFormat},
		{"3.5.0", rpctypes.ErrGRPCInvalidDowngradeTargetVersion},
		{"3.7", rpctypes.ErrGRPCInvalidDowngradeTargetVersion},
		{"3.8.0", rpctypes.ErrGRPCInvalidDowngradeTargetVersion},
		{"3.6", errNoDowngrade},
		{"3.6.4", errNoDowngrade},
	} {
		apitest.WantStatus(t, "validate "+c.version, downgrade(pb.DowngradeRequest_VALIDATE, c.version), c.want)
		apitest.WantStatus(t, "enable "+c.version, downgrade(pb.DowngradeRequest_ENABLE, c.version), c.want)
	}
	apitest.WantStatus(t, "cancel", downgrade(pb.DowngradeRequest_CANCEL, ""), nil)
}
