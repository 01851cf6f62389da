package restore

import (
	"errors"
	"fmt"
	"hash/crc32"
	"hash/maphash"
	"os"

	"go.etcd.io/bbolt"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/kvcore/backend"
)

// Status describes the content of a backup.
type Status struct {
	Hash      uint32 `json:"hash"`      // CRC32C of all buckets' names, keys and values
	Revision  int64  `json:"revision"`  // main revision of the last record; 0 without one
	TotalKey  int    `json:"totalKey"`  // live keys
	TotalSize int64  `json:"totalSize"` // bytes, without the checksum
	Version   string `json:"version"`   // etcd release of the layout, as the file says; "" before 3.6
}

// Inspect reads the backup at path, or a store that no member uses. The fields have the
// values that etcd's tools show for the same file. Inspect fails with [ErrChecksum] if the
// checksum is wrong, with [backend.ErrDamaged] if the file is damaged, and with
// [backend.ErrInUse] if it is in use. It needs about 20 bytes of memory per key.
func Inspect(path string) (Status, error) {
	if info, err := os.Stat(path); err != nil {
		return Status{}, fmt.Errorf("restore: %w", err)
	} else if !info.Mode().IsRegular() {
		return Status{}, fmt.Errorf("restore: %s is no regular file: save the backup to one first, since it is read more than once", path)
	}
	if err := CheckSum(path); err != nil && !errors.Is(err, ErrNoChecksum) {
		return Status{}, err
	}
	verified, err := backend.OpenBoltReadOnly(path) // bbolt itself trusts the structure of the file
	if err != nil {
		return Status{}, fmt.Errorf("restore: %w", err)
	}
	defer verified.Close()
	db, err := bbolt.Open(path, 0, &bbolt.Options{ReadOnly: true})
	if err != nil {
		return Status{}, fmt.Errorf("restore: open %s: %w", path, err)
	}
	var status Status
	if err := errors.Join(db.View(status.count), db.Close()); err != nil {
		return Status{}, fmt.Errorf("restore: read %s: %w", path, err)
	}
	return status, nil
}

// count reads all buckets, including unknown ones. It counts live keys by their hash: for a hundred
// million keys, the chance that two of them share a hash is one in four thousand.
func (status *Status) count(tx *bbolt.Tx) error {
	if meta := tx.Bucket([]byte(backend.Meta.String())); meta != nil {
		status.Version = string(meta.Get([]byte("storageVersion")))
	}
	sum := crc32.New(crc32.MakeTable(crc32.Castagnoli))
	seed, live := maphash.MakeSeed(), map[uint64]struct{}{}
	err := tx.ForEach(func(name []byte, bucket *bbolt.Bucket) error {
		sum.Write(name)
		isKey := string(name) == backend.Key.String()
		return bucket.ForEach(func(k, v []byte) error {
			sum.Write(k)
			sum.Write(v)
			if !isKey {
				return nil
			}
			rev, tombstone, err := kvcore.ParseRevision(k)
			if err != nil {
				return err
			}
			status.Revision = rev.Main
			if len(v) == 0 { // the record of a raised revision is no key
				return nil
			}
			var kv mvccpb.KeyValue
			if err := proto.Unmarshal(v, &kv); err != nil {
				return fmt.Errorf("record of revision %d.%d: %w", rev.Main, rev.Sub, err)
			}
			if hash := maphash.Bytes(seed, kv.Key); tombstone {
				delete(live, hash)
			} else {
				live[hash] = struct{}{}
			}
			return nil
		})
	})
	status.Hash, status.TotalKey, status.TotalSize = sum.Sum32(), len(live), tx.Size()
	return err
}
