package kvcore_test

import (
	"bytes"
	"encoding/binary"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"go.etcd.io/bbolt"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/kvcore/backend"
	"github.com/coordd/coordd/kvcore/kvtest"
	"github.com/coordd/coordd/proto/coordpb"
)

const sectorBytes = 512

// everyDamage is set by make damage.
var everyDamage = flag.Bool("every-damage", false, "try several wrong values of each byte, and tear writes at every 8 bytes")

// smallRun is the file of a small store after its last flush and after the flush before.
type smallRun struct {
	file, before          []byte
	content, beforeThat   string // of all buckets
	pageBytes, newestMeta int
}

// newSmallRun applies random commands, also for users, leases and members, with flushes
// and compactions in between.
func newSmallRun(t testing.TB, path string) *smallRun {
	t.Helper()
	b, err := backend.OpenBolt(path)
	if err != nil {
		t.Fatal(err)
	}
	s, err := kvcore.Open(b, kvcore.Defaults())
	if err != nil {
		t.Fatal(err)
	}
	members := []*coordpb.Member{{Id: 1, Name: "one", PeerUrls: []string{"http://localhost:1"}}}
	if err := s.Bootstrap(1, 1, &raftpb.ConfState{Voters: []uint64{1}, AutoLeave: new(false)}, members); err != nil {
		t.Fatal(err)
	}
	index := uint64(1)
	apply := func(req proto.Message) {
		index++
		s.Apply(index, 1, []proto.Message{req})
	}
	flush := func() {
		if _, err := s.Flush(); err != nil {
			t.Fatal(err)
		}
	}
	g := &kvtest.Generator{Rand: rand.New(rand.NewPCG(3, 3)), Model: kvtest.NewModel(), Term: 1}
	large := &pb.PutRequest{Key: []byte("!large"), Value: bytes.Repeat([]byte("large"), 1000)} // no random range has this key
	g.Model.Apply(1, large)
	apply(large)
	for i := range 260 {
		req := g.Command()
		g.Model.Apply(1, req)
		apply(req)
		if i%40 == 39 {
			for more := true; more; _, more = s.CompactStep(20) {
			}
			flush()
		}
	}
	// Put something into every bucket, in case the random commands did not.
	apply(&pb.AuthDisableRequest{})
	apply(&pb.AuthUserAddRequest{Name: "carol", Options: nil, HashedPassword: "aGFzaA=="})
	apply(&pb.AuthRoleAddRequest{Name: "reader"})
	apply(&pb.LeaseGrantRequest{ID: 77, TTL: 60})
	apply(&pb.PutRequest{Key: []byte("leased"), Value: []byte("v"), Lease: 77})
	apply(&pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, MemberID: 1, Alarm: pb.AlarmType_NOSPACE})
	flush()
	run := &smallRun{before: readAll(t, path), beforeThat: contentOf(b)}
	apply(&pb.PutRequest{Key: []byte("last"), Value: []byte("one")})
	apply(&pb.DeleteRangeRequest{Key: []byte("leased")})
	flush()
	run.content = contentOf(b)
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	run.file, run.pageBytes = readAll(t, path), os.Getpagesize()
	if n := len(run.file); n > len(run.before) {
		run.before = append(run.before, make([]byte, n-len(run.before))...)
	}
	if transaction(run.file[run.pageBytes:]) > transaction(run.file) {
		run.newestMeta = run.pageBytes
	}
	// bbolt has only reserved the space after the last used page.
	used := int(binary.NativeEndian.Uint64(run.file[run.newestMeta+16+40:])) * run.pageBytes
	run.file, run.before = run.file[:used+run.pageBytes], run.before[:used+run.pageBytes]
	return run
}

// transaction returns the transaction ID in a meta page.
func transaction(page []byte) uint64 { return binary.NativeEndian.Uint64(page[16+48:]) }

func readAll(t testing.TB, path string) []byte {
	t.Helper()
	data, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return data
}

// contentOf returns all keys and values of a backend, each after its length. Formatting them would take most of the time.
func contentOf(b backend.Backend) string {
	var out []byte
	r := b.Reader()
	defer r.Release()
	for bucket := range backend.Buckets {
		for k, v := range r.Ascend(bucket, nil, nil) {
			out = protowire.AppendBytes(protowire.AppendBytes(append(out, byte(bucket)), k), v)
		}
	}
	return string(out)
}

// damager opens a file many times, each time with different bytes at one place.
type damager struct {
	*smallRun
	path string
	file *os.File
	open func(path string) (backend.Backend, error)

	refused, meaningless, previous int
}

func newDamager(t *testing.T, run *smallRun) *damager {
	path := filepath.Join(t.TempDir(), "db")
	if err := os.WriteFile(path, run.file, 0o600); err != nil {
		t.Fatal(err)
	}
	file, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { file.Close() })
	return &damager{smallRun: run, path: path, file: file, open: backend.OpenBolt}
}

// try opens the file with damaged bytes at an offset, and then restores the right ones.
func (d *damager) try(at int, damaged []byte) error {
	if bytes.Equal(damaged, d.smallRun.file[at:at+len(damaged)]) {
		return nil
	}
	if _, err := d.file.WriteAt(damaged, int64(at)); err != nil {
		return err
	}
	verdict := d.judge(at)
	if _, err := d.file.WriteAt(d.smallRun.file[at:at+len(damaged)], int64(at)); err != nil {
		return err
	}
	if verdict != nil {
		return fmt.Errorf("offset %d (page %d + %d), %d bytes: %w", at, at/d.pageBytes, at%d.pageBytes, len(damaged), verdict)
	}
	return nil
}

func (d *damager) judge(at int) error {
	b, err := d.open(d.path)
	if err != nil {
		if d.refused++; !errors.Is(err, backend.ErrDamaged) || !strings.Contains(err.Error(), d.path) {
			return fmt.Errorf("open failed, but not with ErrDamaged and the path: %w", err)
		}
		return nil
	}
	got := contentOf(b)
	if err := b.Close(); err != nil {
		return err
	}
	switch inMeta := at/d.pageBytes == d.newestMeta/d.pageBytes; {
	case got == d.content:
		d.meaningless++
	case inMeta && got == d.beforeThat:
		d.previous++
	default:
		return errors.New("open accepted a file with different content")
	}
	return nil
}

// structural reports whether an offset is in the header, the elements or the meta data of
// a page.
func (d *damager) structural(at int) bool {
	page := at - at%d.pageBytes
	if page < 2*d.pageBytes {
		return at%d.pageBytes < 80
	}
	count := int(binary.NativeEndian.Uint16(d.smallRun.file[page+10:]))
	return at%d.pageBytes < 16+16*min(count, 64)
}

// page damages one page in all ways.
func (d *damager) page(from int) error {
	if err := errors.Join(d.flips(from, from+d.pageBytes), d.tears(from, from+d.pageBytes)); err != nil || !*everyDamage {
		return err
	}
	d.open = backend.OpenBoltReadOnly // which also accepts files of other programs
	defer func() { d.open = backend.OpenBolt }()
	return d.flips(from, from+d.pageBytes)
}

// unusedBytes divides the size of a page.
const unusedBytes = 64

// unused reports whether the next unusedBytes have no effect even if all their bits are wrong. Most of a file is like that,
// and trying each such byte would take most of the time.
func (d *damager) unused(at int) bool {
	inverse := bytes.Clone(d.smallRun.file[at : at+unusedBytes])
	for i := range inverse {
		inverse[i] = ^inverse[i]
	}
	before := d.meaningless
	isMeta := at < 2*d.pageBytes && d.structural(at) // without effect in the older one, but read
	return !isMeta && d.try(at, inverse) == nil && d.meaningless > before
}

// flips tries wrong bytes at each offset of [from, to).
func (d *damager) flips(from, to int) error {
	rng := rand.New(rand.NewPCG(uint64(from), 1))
	for at := from; at < to; at++ {
		if at%unusedBytes == 0 && !*everyDamage && d.unused(at) {
			at += unusedBytes - 1
			continue
		}
		is := d.smallRun.file[at]
		wrong := []byte{is ^ byte(1+rng.IntN(255))}
		if *everyDamage {
			wrong = append(wrong, 0, 0xff)
		}
		if d.structural(at) {
			for bit := range 8 {
				wrong = append(wrong, is^1<<bit)
			}
		}
		for _, b := range wrong {
			if err := d.try(at, []byte{b}); err != nil {
				return fmt.Errorf("%#02x became %#02x: %w", is, b, err)
			}
		}
	}
	return nil
}

// tears overwrites each sector of [from, to) with zeros and with its previous content,
// completely and partly, as a torn write does.
func (d *damager) tears(from, to int) error {
	for at := from; at < to; at += sectorBytes {
		now := d.smallRun.file[at : at+sectorBytes]
		step := sectorBytes / 4
		if *everyDamage {
			step = 8
		}
		for what, other := range map[string][]byte{"zeros": make([]byte, sectorBytes), "the old bytes": d.before[at : at+sectorBytes]} {
			for torn := 0; torn < sectorBytes; torn += step {
				for _, mixed := range [][]byte{
					append(bytes.Clone(now[:torn]), other[torn:]...),
					append(bytes.Clone(other[:torn]), now[torn:]...),
				} {
					if err := d.try(at, mixed); err != nil {
						return fmt.Errorf("%s, torn at %d: %w", what, torn, err)
					}
				}
			}
		}
	}
	return nil
}

// TestEveryByteOfTheStore damages each byte and each sector of a store's file. Open must
// return an error that names the file, or the content must be unchanged. Damage to the
// newest meta page looks like a crash during a commit: the store may then have the state
// of the previous commit, and the log is applied again from there.
func TestEveryByteOfTheStore(t *testing.T) {
	testenv.Slow(t)
	run := newSmallRun(t, filepath.Join(t.TempDir(), "run"))
	var mu sync.Mutex
	var total damager
	t.Run("shards", func(t *testing.T) {
		for shard := range 2 {
			t.Run(fmt.Sprint(shard), func(t *testing.T) {
				t.Parallel()
				d := newDamager(t, run)
				for page := shard * run.pageBytes; page < len(run.file); page += 2 * run.pageBytes {
					if err := d.page(page); err != nil {
						t.Fatal(err)
					}
				}
				mu.Lock()
				defer mu.Unlock()
				total.refused += d.refused
				total.meaningless += d.meaningless
				total.previous += d.previous
			})
		}
	})
	t.Logf("%d bytes; damage: %d refused, %d without effect, %d gave the previous commit", len(run.file), total.refused, total.meaningless, total.previous)
	if total.refused < 5000 || total.meaningless < 1000 || total.previous < 100 {
		t.Error("too few cases of a kind: see the numbers above")
	}
}

// TestEveryByteComplains tests the checker. It removes the digest from a store, as
// another program does by changing it. Damage is then accepted, and the checker must
// report that.
func TestEveryByteComplains(t *testing.T) {
	run := newSmallRun(t, filepath.Join(t.TempDir(), "run"))
	d := newDamager(t, run)
	if err := os.WriteFile(d.path, run.file, 0o600); err != nil {
		t.Fatal(err)
	}
	db, err := bbolt.Open(d.path, 0o600, nil)
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(db.Update(func(*bbolt.Tx) error { return nil }), db.Close()); err != nil {
		t.Fatal(err)
	}
	run.file = readAll(t, d.path)[:len(run.file)]
	d.open = backend.OpenBoltReadOnly
	for at := range run.file { // some matches are in free pages
		if bytes.HasPrefix(run.file[at:], []byte("carol")) && d.try(at, []byte{0x7e}) != nil {
			return
		}
	}
	t.Error("the checker did not report a damaged value without a digest")
}

// TestEveryByteOfADelta damages each byte of a delta, and truncates it at each.
// MergeDelta must reject it and leave the store unchanged.
func TestEveryByteOfADelta(t *testing.T) {
	testenv.Slow(t)
	path := filepath.Join(t.TempDir(), "run")
	newSmallRun(t, path)
	b, err := backend.OpenBolt(path)
	if err != nil {
		t.Fatal(err)
	}
	defer b.Close()
	r := b.Reader()
	var whole bytes.Buffer
	_, err = backend.WriteDelta(&whole, r, binary.BigEndian.AppendUint64(nil, 100))
	r.Release()
	if err != nil {
		t.Fatal(err)
	}
	good := whole.Bytes()
	for at, is := range good {
		wrong := []byte{is ^ 1, is ^ 0x80, 0, 0xff}
		if *everyDamage {
			wrong = append(wrong, is^2, is^4, is^8, is^16, is^32, is^64)
		}
		for _, wrong := range wrong {
			if wrong == is {
				continue
			}
			bad := bytes.Clone(good)
			bad[at] = wrong
			refuseDelta(t, at, bad)
		}
		refuseDelta(t, at, good[:at])
	}
	for at := 0; at < len(good); at += sectorBytes {
		bad := bytes.Clone(good)
		if sector := bad[at:min(at+sectorBytes, len(bad))]; bytes.Count(sector, []byte{0}) < len(sector) {
			clear(sector)
			refuseDelta(t, at, bad)
		}
	}
}

func refuseDelta(t *testing.T, at int, delta []byte) {
	t.Helper()
	b := backend.NewMemory()
	defer b.Close()
	if err := kvcore.MergeDelta(b, bytes.NewReader(delta)); !errors.Is(err, backend.ErrDamaged) || contentOf(b) != "" {
		t.Fatalf("delta damaged at offset %d: %v; the store has %.200q", at, err, contentOf(b))
	}
}
