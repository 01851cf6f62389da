package backend

import (
	"bytes"
	"encoding/binary"
	"fmt"

	"github.com/cespare/xxhash/v2"
	"go.etcd.io/bbolt"
)

// bbolt has checksums for its meta pages only. It does not notice a flipped bit in a value,
// or an outdated page. So each of our transactions writes the digest of all records into
// the file, and each open compares it with the records.
//
// The digest is the sum, modulo 2^64, of one hash per record, over bucket, key and value.
// The order does not matter, so a transaction updates the digest only for the records that
// it changes, and subtracts the hashes of old values. If a value was damaged after the file
// was verified, the transaction subtracts the hash of the damaged value. The digest then
// stays wrong, and the next open reports the damage.
//
// It costs about 50 ns per record at commit and at start. For a record that a compaction
// removes, it costs 0.5 µs, because the record is read first (BenchmarkCompaction).
//
// The digest has its own bucket, which no Reader shows. Numbers are big-endian:
//
//	bucket coorddDigest, key "sum":
//	  0  sum of the hashes     u64
//	  8  number of records     u64
//	 16  transaction           u64   bbolt's number of the transaction that wrote it
//
// etcd and its tools keep unknown buckets. The transaction number shows whether they have
// changed the file since.
var (
	digestBucket = []byte("coorddDigest")
	digestKey    = []byte("sum")
)

const digestBytes = 24

// VerifyBolt verifies the store in the file at path, and changes nothing. It fails with
// ErrDamaged as OpenBolt does, and with ErrInUse while the file is open for writing.
func VerifyBolt(path string) (err error) {
	defer describe(&err, "verify", path)
	_, err = verifyFile(path, verifyResult.compareStrictly)
	return err
}

// digest is the digest of a set of records.
type digest struct{ sum, records uint64 }

// hashOf returns the hash that a record adds to the sum.
func hashOf(bucket uint64, key, value []byte) uint64 {
	var d xxhash.Digest
	// The key's length in the seed separates key and value; xxhash includes the total length.
	d.ResetWithSeed(bucket + uint64(len(key)))
	d.Write(key)
	d.Write(value)
	return d.Sum64()
}

// seedOf returns a bucket's hash seed: equal records of two buckets have different hashes.
func seedOf(bucket []byte) uint64 { return xxhash.Sum64(bucket) }

// change updates the digest for a key whose value changes; nil means that it is absent.
func (d *digest) change(bucket uint64, key, old, value []byte) {
	if old != nil {
		d.sum -= hashOf(bucket, key, old)
		d.records--
	}
	if value != nil {
		d.sum += hashOf(bucket, key, value)
		d.records++
	}
}

// begin creates missing buckets, and saves the digest.
func (d digest) begin(tx *bbolt.Tx) error {
	for bucket := range Buckets {
		if _, err := tx.CreateBucketIfNotExists([]byte(bucket.String())); err != nil {
			return fmt.Errorf("bucket %v: %w", bucket, err)
		}
	}
	return d.save(tx)
}

// save writes the digest, which must cover all records that the transaction commits.
func (d digest) save(tx *bbolt.Tx) error {
	bucket, err := tx.CreateBucketIfNotExists(digestBucket)
	if err != nil {
		return fmt.Errorf("bucket %s: %w", digestBucket, err)
	}
	value := make([]byte, 0, digestBytes)
	for _, n := range []uint64{d.sum, d.records, uint64(tx.ID())} {
		value = binary.BigEndian.AppendUint64(value, n)
	}
	return bucket.Put(digestKey, value)
}

// verifyResult is the result of verifying a file.
type verifyResult struct {
	fileBytes   int64
	digest              // of all records in the file
	transaction uint64  // of the newest meta page
	saved       *digest // nil if the file has none
	savedBy     uint64  // the transaction that wrote saved
}

// readSaved decodes the record of the digest's bucket.
func (t *verifyResult) readSaved(key, value []byte) error {
	if !bytes.Equal(key, digestKey) || len(value) != digestBytes {
		return damaged("%q of %d bytes is no digest", key, len(value))
	}
	t.saved, t.savedBy = &digest{decodeUint64(value[:8]), decodeUint64(value[8:16])}, decodeUint64(value[16:])
	return nil
}

// writtenByCoordd reports whether the last transaction was made by this package.
func (t verifyResult) writtenByCoordd() bool { return t.saved != nil && t.savedBy == t.transaction }

// compare returns ErrDamaged if the records are not the committed ones. It accepts a file
// that etcd or one of its tools changed last, because its digest is outdated or missing.
func (t verifyResult) compare() error {
	if t.writtenByCoordd() && *t.saved != t.digest {
		return fmt.Errorf("%w: its %d records, with digest %016x, are not the %d committed, with %016x",
			ErrDamaged, t.records, t.sum, t.saved.records, t.saved.sum)
	}
	return nil
}

// compareStrictly is compare for a file that only this package has written.
func (t verifyResult) compareStrictly() error {
	switch {
	case t.saved == nil:
		return damaged("it has no digest of its %d records", t.records)
	case !t.writtenByCoordd():
		return damaged("the digest of its records is of transaction %d, the file is of %d", t.savedBy, t.transaction)
	}
	return t.compare()
}
