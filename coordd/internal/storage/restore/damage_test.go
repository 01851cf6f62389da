package restore_test

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/coordd/internal/storage/restore"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/kvcore/backend"
)

// make crash-states sets everyDamage.
var everyDamage = flag.Bool("every-damage", false, "try several wrong values of each byte")

// smallBackup returns a backup of a store with a few keys.
func smallBackup(t *testing.T) []byte {
	t.Helper()
	b, err := backend.OpenBolt(filepath.Join(t.TempDir(), "db"))
	if err != nil {
		t.Fatal(err)
	}
	s, err := kvcore.Open(b, kvcore.Defaults())
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	for i := range uint64(40) {
		s.Apply(i+1, 1, []proto.Message{&pb.PutRequest{Key: fmt.Append(nil, "key", i), Value: bytes.Repeat([]byte("v"), 50)}})
	}
	if _, err := s.Flush(); err != nil {
		t.Fatal(err)
	}
	snapshot, err := s.Snapshot()
	if err != nil {
		t.Fatal(err)
	}
	defer snapshot.Close()
	var out bytes.Buffer
	if _, err := snapshot.WriteTo(&out); err != nil {
		t.Fatal(err)
	}
	sum := sha256.Sum256(out.Bytes())
	return append(out.Bytes(), sum[:]...)
}

// TestEveryByteOfABackup damages bytes and each sector of a backup, and truncates the
// backup. CheckSum must find each damage and name the file. For some of them, Restore must
// refuse the backup too. Package backup tries the same comparison on every byte, so without
// -every-damage this test takes only the last sector whole.
func TestEveryByteOfABackup(t *testing.T) {
	testenv.Slow(t)
	good := smallBackup(t)
	path := filepath.Join(t.TempDir(), "backup")
	tried := 0
	write := func(content []byte) {
		if err := os.WriteFile(path, content, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	try := func(what string, at int) {
		refused := func(err error) bool {
			return (errors.Is(err, restore.ErrChecksum) || errors.Is(err, restore.ErrNoChecksum)) && strings.Contains(err.Error(), path)
		}
		if err := restore.CheckSum(path); !refused(err) {
			t.Fatalf("%s at offset %d: CheckSum: %v", what, at, err)
		}
		if tried++; tried%2000 == 0 || !*everyDamage && tried%64 == 0 {
			if err := restore.Restore(config(t, path)); !refused(err) {
				t.Fatalf("%s at offset %d: Restore: %v", what, at, err)
			}
		}
	}
	write(good)
	file, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	for at, is := range good {
		if !*everyDamage && at%61 != 0 && at < len(good)-512 {
			continue
		}
		wrong := []byte{is ^ 1<<(at%8), is}
		if *everyDamage {
			wrong = []byte{is ^ 1<<(at%8), is ^ 0xff, is ^ 0x55, is}
		}
		for _, b := range wrong {
			if _, err := file.WriteAt([]byte{b}, int64(at)); err != nil {
				t.Fatal(err)
			}
			if b != is {
				try("a wrong byte", at)
			}
		}
	}
	for at := 0; at < len(good); at += 512 {
		bad := bytes.Clone(good)
		clear(bad[at:min(at+512, len(bad))])
		if write(bad); !bytes.Equal(bad, good) {
			try("a sector of zeros", at)
		}
		write(good[:at])
		try("the end removed", at)
	}
}
