package backend

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash"
	"hash/crc32"
	"io"
)

// The format of deltas and memory stores. Numbers are big-endian:
//
//	8 bytes  magic
//	records  bucket (1 byte), key length, value length (4 bytes each), key, value
//	1 byte   0xff
//	4 bytes  CRC-32C of all before
const (
	deltaMagic = "coorddlt"
	endOfDelta = 0xff

	deltaBytes  = len(deltaMagic) + 1 + 4 // of an empty delta
	recordBytes = 1 + 4 + 4               // of a record besides its key and value
)

// newChecksum builds its table on first use, which most runs of coordctl never reach.
func newChecksum() hash.Hash32 { return crc32.New(crc32.MakeTable(crc32.Castagnoli)) }

// WriteDelta writes the records of bucket Key from the given key on, then all other
// buckets, Meta last. It returns the number of bytes written.
func WriteDelta(w io.Writer, c Content, from []byte) (written int64, err error) {
	out, sum := bufio.NewWriter(w), newChecksum()
	write := func(b []byte) {
		n, failed := out.Write(b)
		written, err = written+int64(n), failed
		sum.Write(b)
	}
	write([]byte(deltaMagic))
	var head []byte
	for _, bucket := range [Buckets]Bucket{Key, Lease, Members, Alarm, Auth, AuthUsers, AuthRoles, Cluster, MembersRemoved, Meta} {
		for k, v := range c.Ascend(bucket, from, nil) {
			head = binary.BigEndian.AppendUint32(append(head[:0], byte(bucket)), uint32(len(k)))
			head = binary.BigEndian.AppendUint32(head, uint32(len(v)))
			write(head)
			write(k)
			if write(v); err != nil {
				break
			}
		}
		from = nil
	}
	write([]byte{endOfDelta})
	write(sum.Sum(nil))
	if err := out.Flush(); err != nil { // or an earlier error, which out keeps
		return written, fmt.Errorf("backend: write delta: %w", err)
	}
	return written, nil
}

// ReadDelta calls record with each record that WriteDelta wrote, in the same order. record
// may keep the bytes. Only the result of ReadDelta tells whether r holds exactly one delta:
// otherwise it is ErrDamaged. ReadDelta wraps an error of record.
func ReadDelta(r io.Reader, record func(bucket Bucket, key, value []byte) error) error {
	err := readRecords(bufio.NewReader(r), record)
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		err = damaged("it ends early")
	}
	if err != nil {
		return fmt.Errorf("backend: read delta: %w", err)
	}
	return nil
}

func readRecords(r *bufio.Reader, record func(bucket Bucket, key, value []byte) error) error {
	sum := newChecksum()
	in, head := io.TeeReader(r, sum), make([]byte, recordBytes)
	magic, err := readBytes(in, uint32(len(deltaMagic)))
	if err != nil {
		return err
	}
	if string(magic) != deltaMagic {
		return damaged("starts with %q", magic)
	}
	for {
		switch _, err := io.ReadFull(in, head[:1]); {
		case err != nil:
			return err
		case head[0] == endOfDelta:
			return checkEnd(r, sum.Sum(nil))
		case Bucket(head[0]) >= Buckets:
			return damaged("bucket %d", head[0])
		}
		if _, err := io.ReadFull(in, head[1:]); err != nil {
			return err
		}
		key, err := readBytes(in, binary.BigEndian.Uint32(head[1:]))
		if err != nil {
			return err
		}
		value, err := readBytes(in, binary.BigEndian.Uint32(head[5:]))
		if err != nil {
			return err
		}
		if err := record(Bucket(head[0]), key, value); err != nil {
			return err
		}
	}
}

// readBytes reads n bytes. It allocates a large result as data arrives, because n may be wrong.
func readBytes(r io.Reader, n uint32) ([]byte, error) {
	const maxPreallocated = 64 << 10
	if n < maxPreallocated {
		b := make([]byte, n)
		_, err := io.ReadFull(r, b)
		return b, err
	}
	var b bytes.Buffer
	_, err := io.CopyN(&b, r, int64(n))
	return b.Bytes(), err
}

// checkEnd verifies that only the checksum is left.
func checkEnd(r *bufio.Reader, sum []byte) error {
	switch rest, err := r.Peek(len(sum) + 1); {
	case err == nil:
		return damaged("continues after its end")
	case len(rest) < len(sum) || !errors.Is(err, io.EOF):
		return err
	case !bytes.Equal(rest, sum):
		return damaged("checksum %x, content has %x", rest, sum)
	}
	return nil
}
