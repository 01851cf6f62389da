package restore_test

import (
	"errors"
	"maps"
	"os"
	"testing"

	"github.com/coordd/coordd/coordd/internal/storage/restore"
	"github.com/coordd/coordd/kvcore"
	"github.com/google/go-cmp/cmp"
	"go.etcd.io/bbolt"
)

// records returns the records of a backup by bucket and key, except for the digest of coordd.
func records(t *testing.T, path string) map[[2]string]string {
	t.Helper()
	db, err := bbolt.Open(path, 0, &bbolt.Options{ReadOnly: true})
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	found := map[[2]string]string{}
	err = db.View(func(tx *bbolt.Tx) error {
		return tx.ForEach(func(name []byte, bucket *bbolt.Bucket) error {
			return bucket.ForEach(func(k, v []byte) error {
				if string(name) != "coorddDigest" {
					found[[2]string{string(name), string(k)}] = string(v)
				}
				return nil
			})
		})
	})
	if err != nil {
		t.Fatal(err)
	}
	return found
}

// TestRewrite: only the versions change. etcd refuses to start on newer ones, and etcd 3.5 has no storage version.
func TestRewrite(t *testing.T) {
	storage, cluster := [2]string{"meta", "storageVersion"}, [2]string{"cluster", "clusterVersion"}
	for release, versions := range map[kvcore.Release]map[[2]string]string{
		kvcore.Etcd35: {cluster: "3.5.0"},
		kvcore.Etcd36: {cluster: "3.6.0", storage: "3.6.0"},
		kvcore.Etcd37: {cluster: "3.7.0", storage: "3.7.0"},
	} {
		path := unpack(t, "etcd-3.7.3")
		want := records(t, path)
		delete(want, storage)
		maps.Copy(want, versions)
		before, err := os.Stat(path)
		if err != nil {
			t.Fatal(err)
		}
		if err := restore.Rewrite(path, release); err != nil {
			t.Fatal(err)
		}
		if diff := cmp.Diff(want, records(t, path)); diff != "" {
			t.Errorf("records for etcd %s (-want +got):\n%s", release, diff)
		}
		if after, err := os.Stat(path); err != nil || after.Size() > 2*before.Size() {
			t.Errorf("the backup for etcd %s grew from %d to %d bytes, %v", release, before.Size(), after.Size(), err)
		}
		mustRestore(t, config(t, path)) // verifies the checksum
	}
}

// TestRewriteRefusesDamage: a backup with a wrong checksum does not get a right one.
func TestRewriteRefusesDamage(t *testing.T) {
	path := unpack(t, "etcd-3.7.3")
	data, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	data[len(data)/2] ^= 1
	if err := os.WriteFile(path, data, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := restore.Rewrite(path, kvcore.Etcd36); !errors.Is(err, restore.ErrChecksum) {
		t.Errorf("got %v, want ErrChecksum", err)
	}
}
