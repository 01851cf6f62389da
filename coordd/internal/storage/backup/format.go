package backup

import (
	"bufio"
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"hash"
	"io"
	"io/fs"
	"path/filepath"
	"slices"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/encoding/protodelim"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/coordd/internal/storage/disk"
	"github.com/coordd/coordd/proto/coordv1"
)

// The package comment has the format.
const (
	magic       = "coorddb1"
	headerBytes = int64(len(magic)) + 16
	maxEndBytes = 1 << 10
)

// ErrDamaged says that a file differs from what was saved, or does not fit the others.
var ErrDamaged = errors.New("damaged")

// errVanished is no reason to give up: each Run deletes unfinished files when it starts.
var errVanished = errors.New("another process has deleted an unfinished file, or the series")

func (f file) damaged(format string, args ...any) error {
	return fmt.Errorf("%s is %w: %s", f.path(), ErrDamaged, fmt.Sprintf(format, args...))
}

// part is an unfinished file.
type part struct {
	*disk.PendingFile
	dir  string
	kind kind
	from uint64
	sum  hash.Hash // of a log or a delta; a base brings its own
	err  error     // of the first write that failed
}

// begin creates a file that continues after an entry with a chain.
func (d Dir) begin(dir string, of kind, from, chain uint64) (*part, error) {
	pending, err := disk.NewPendingFile(d.FS, filepath.Join(dir, fmt.Sprintf("%016x.part", d.Unique())))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, errVanished
	}
	if err != nil {
		return nil, err
	}
	p := &part{PendingFile: pending, dir: dir, kind: of, from: from, sum: sha256.New()}
	if of != kindBase {
		_, _ = p.Write(binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64([]byte(magic), from), chain)) // finish returns the error
	}
	return p, nil
}

// Write keeps its first error. Later calls and finish return it too.
func (p *part) Write(data []byte) (n int, _ error) {
	if p.kind != kindBase {
		p.sum.Write(data)
	}
	if p.err == nil {
		n, p.err = p.PendingFile.Write(data)
	}
	return n, p.err
}

// finish makes the file durable under its name. After an error, the file is gone or complete.
func (p *part) finish(end *coordv1.Point) (f file, err error) {
	defer p.Abort()
	if f = fileOf(p.dir, p.kind, p.from, end); p.kind == kindBase {
		f.from = f.to
		err = f.checkSum(io.NewSectionReader(p, 0, p.Written()))
	} else {
		err = p.writeEnd(end)
	}
	if p.err != nil { // the cause of a wrong checksum
		err = p.err
	}
	if err == nil {
		err = p.Commit(f.path())
	}
	if errors.Is(err, fs.ErrNotExist) {
		err = errVanished
	}
	return f, err
}

// writeEnd writes the last point of a log or a delta, and the checksum.
func (p *part) writeEnd(end *coordv1.Point) error {
	data, err := proto.Marshal(end)
	if err != nil {
		return err
	}
	if _, err := p.Write(binary.BigEndian.AppendUint32(data, uint32(len(data)))); err != nil {
		return err
	}
	_, err = p.Write(p.sum.Sum(nil))
	return err
}

// EndsWithSum reports whether a file ends with the SHA-256 of all before, as each file of a backup does.
func EndsWithSum(r *io.SectionReader) (bool, error) {
	sum, bodyBytes := sha256.New(), max(r.Size()-sha256.Size, 0)
	if _, err := io.Copy(sum, io.NewSectionReader(r, 0, bodyBytes)); err != nil {
		return false, err
	}
	end, err := io.ReadAll(io.NewSectionReader(r, bodyBytes, sha256.Size))
	if err != nil {
		return false, err
	}
	return bytes.Equal(sum.Sum(nil), end), nil
}

// checkSum compares the content of a file with the checksum at its end.
func (f file) checkSum(r *io.SectionReader) error {
	if ok, err := EndsWithSum(r); ok || err != nil {
		return err
	}
	return f.damaged("its checksum is wrong")
}

// content is what a file with a correct checksum has. A base has only a body.
type content struct {
	file
	chain uint64 // at entry from
	body  *io.SectionReader
	end   *coordv1.Point
}

// read checks a file, and calls use with its content unless use is nil.
func (d Dir) read(f file, use func(content) error) error {
	return disk.ReadFile(d.FS, f.path(), func(r *io.SectionReader) error {
		err := f.checkSum(r)
		c := content{file: f, body: io.NewSectionReader(r, 0, r.Size()-sha256.Size)}
		if err == nil && f.kind != kindBase {
			err = c.unwrap()
		}
		if err != nil || use == nil {
			return err
		}
		return use(c)
	})
}

// endOf returns the end of a log or a delta, or nil if the file cannot be read.
func (d Dir) endOf(f file) (end *coordv1.Point) {
	_ = d.read(f, func(c content) error { end = c.end; return nil })
	return end
}

// pointAt returns the state of a series after an entry, or nil unless a file that can be read ends there.
func (d Dir) pointAt(s *series, index uint64) *coordv1.Point {
	at := slices.IndexFunc(s.steps, func(f file) bool { return f.to == index })
	if at < 0 {
		return nil
	}
	return d.endOf(s.steps[at])
}

// forgetDamaged checks files, makes their series forget those that cannot be read, and returns why.
func (d Dir) forgetDamaged(s *series, files []file) (problems []error) {
	for _, f := range files {
		if s.intact[f] {
			continue
		}
		err := d.read(f, nil)
		if s.intact[f] = err == nil; err != nil {
			problems = append(problems, err)
			s.forget(f)
		}
	}
	return problems
}

// unwrap takes the header and the end from the body, and compares them with the name.
func (c *content) unwrap() error {
	header, length := make([]byte, headerBytes), make([]byte, 4)
	if _, err := c.body.ReadAt(header, 0); err != nil || !bytes.HasPrefix(header, []byte(magic)) {
		return c.damaged("it does not begin with %q; if a later release wrote it, use that", magic)
	}
	if _, err := c.body.ReadAt(length, c.body.Size()-4); err != nil {
		return err
	}
	endBytes := int64(binary.BigEndian.Uint32(length))
	bodyBytes := c.body.Size() - headerBytes - endBytes - 4
	if endBytes > maxEndBytes || bodyBytes < 0 {
		return c.damaged("its end has %d bytes", endBytes)
	}
	end := make([]byte, endBytes)
	if _, err := c.body.ReadAt(end, headerBytes+bodyBytes); err != nil {
		return err
	}
	c.end = new(coordv1.Point)
	if err := proto.Unmarshal(end, c.end); err != nil {
		return c.damaged("%v", err)
	}
	if named := fileOf(c.dir, c.kind, binary.BigEndian.Uint64(header[len(magic):]), c.end); named != c.file {
		return c.damaged("it has the content of %s", filepath.Base(named.path()))
	}
	c.chain, c.body = binary.BigEndian.Uint64(header[len(magic)+8:]), io.NewSectionReader(c.body, headerBytes, bodyBytes)
	return nil
}

// entries calls use with the entries of a log after an index, until use fails. The log must have exactly those of its name.
func (c content) entries(after uint64, use func(*raftpb.Entry) error) error {
	r, format := bufio.NewReader(c.body), protodelim.UnmarshalOptions{MaxSize: c.body.Size() + 1}
	for index := c.from + 1; index <= c.to; index++ {
		e := new(raftpb.Entry)
		if err := format.UnmarshalFrom(r, e); err != nil {
			return c.damaged("entry %d: %v", index, err)
		}
		if e.GetIndex() != index {
			return c.damaged("it has entry %d instead of %d", e.GetIndex(), index)
		}
		if index <= after {
			continue
		}
		if err := use(e); err != nil {
			return err
		}
	}
	if _, err := r.Peek(1); err == nil {
		return c.damaged("it continues after entry %d", c.to)
	}
	return nil
}
