package backend

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"testing"

	"go.etcd.io/bbolt"
)

// TestDigestMatchesRecords changes a store at random, sometimes one key several times in a batch,
// with defragmentations and restarts between. After each open, the stored digest must match
// the records.
func TestDigestMatchesRecords(t *testing.T) {
	path := filepath.Join(t.TempDir(), "db")
	b, err := openOrCreate(path, 1<<24)
	if err != nil {
		t.Fatal(err)
	}
	rng := rand.New(rand.NewPCG(1, 1))
	for i := range uint64(300) {
		batch := b.Begin(i+1, 1)
		for range rng.IntN(40) {
			bucket, key := Bucket(rng.IntN(int(Buckets))), fmt.Append(nil, rng.IntN(200))
			switch rng.IntN(4) {
			case 0:
				batch.Delete(bucket, key)
			case 1:
				batch.Put(Key, revisionKey(nil, i), key)
			default:
				batch.Put(bucket, key, make([]byte, rng.IntN(600)))
			}
		}
		mustCommit(t, b, batch)
		switch rng.IntN(20) {
		case 0:
			if err := b.Defragment(t.Context(), func(int64, int64) {}); err != nil {
				t.Fatal(err)
			}
		case 1:
			mustClose(t, b)
			if b, err = openOrCreate(path, 1<<24); err != nil {
				t.Fatal(err)
			}
		}
	}
	want := b.digest
	mustClose(t, b)
	if got, err := verifyFile(path, verifyResult.compare); err != nil || got.digest != want || !got.writtenByCoordd() {
		t.Errorf("verifyFile = %+v, %v; want %+v", got, err, want)
	}
}

// TestDigestFindsChanges changes records without updating the digest.
func TestDigestFindsChanges(t *testing.T) {
	key, meta := []byte("key"), []byte("meta")
	for name, change := range map[string]func(tx *bbolt.Tx) error{
		"changed value":  func(tx *bbolt.Tx) error { return tx.Bucket(key).Put([]byte("3"), []byte("other")) },
		"missing record": func(tx *bbolt.Tx) error { return tx.Bucket(key).Delete([]byte("3")) },
		"extra record":   func(tx *bbolt.Tx) error { return tx.Bucket(key).Put([]byte("3a"), []byte("v3")) },
		"changed index":  func(tx *bbolt.Tx) error { return tx.Bucket(meta).Put(IndexKey, make([]byte, 8)) },
		"extra bucket": func(tx *bbolt.Tx) error {
			return errors.Join(second(tx.CreateBucket([]byte("x"))), put(tx, "x", "a", "b"))
		},
		"two values exchanged": func(tx *bbolt.Tx) error { return errors.Join(put(tx, "key", "3", "v4"), put(tx, "key", "4", "v3")) },
		"moved to another bucket": func(tx *bbolt.Tx) error {
			return errors.Join(tx.Bucket(key).Delete([]byte("3")), put(tx, "lease", "3", "v3"))
		},
		"border of key and value moved": func(tx *bbolt.Tx) error {
			return errors.Join(tx.Bucket(key).Delete([]byte("3")), put(tx, "key", "3v", "3"))
		},
	} {
		t.Run(name, func(t *testing.T) {
			path := filepath.Join(t.TempDir(), "db")
			b, err := openOrCreate(path, 1<<20)
			if err != nil {
				t.Fatal(err)
			}
			batch := b.Begin(7, 2)
			for i := range 5 {
				batch.Put(Key, fmt.Append(nil, i), fmt.Append(nil, "v", i))
			}
			mustCommit(t, b, batch)
			digest := b.digest
			err = b.file.db.Update(func(tx *bbolt.Tx) error { return errors.Join(change(tx), digest.save(tx)) })
			if err := errors.Join(err, b.Close()); err != nil {
				t.Fatal(err)
			}
			expectDamaged(t, path)
			if _, err := AdoptBolt(path); !errors.Is(err, ErrDamaged) {
				t.Errorf("AdoptBolt: %v, want ErrDamaged", err)
			}
		})
	}
}

func put(tx *bbolt.Tx, bucket, key, value string) error {
	return tx.Bucket([]byte(bucket)).Put([]byte(key), []byte(value))
}

func second(_ *bbolt.Bucket, err error) error { return err }

// TestFileChangedByEtcd: AdoptBolt accepts changes that etcd made, and OpenBolt opens the
// file afterwards.
func TestFileChangedByEtcd(t *testing.T) {
	path := filepath.Join(t.TempDir(), "db")
	b, err := openOrCreate(path, 1<<20)
	if err != nil {
		t.Fatal(err)
	}
	err = b.file.db.Update(func(tx *bbolt.Tx) error { return put(tx, "key", "a", "b") })
	if err := errors.Join(err, b.Close()); err != nil {
		t.Fatal(err)
	}
	if _, err := OpenBolt(path); !errors.Is(err, ErrDamaged) {
		t.Errorf("OpenBolt before AdoptBolt: %v, want ErrDamaged", err)
	}
	reading, err := OpenBoltReadOnly(path)
	if err != nil {
		t.Fatal(err)
	}
	mustClose(t, reading)
	for _, open := range []func(string) (Backend, error){AdoptBolt, OpenBolt} {
		b, err := open(path)
		if err != nil {
			t.Fatal(err)
		}
		mustClose(t, b)
	}
}
