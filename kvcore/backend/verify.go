package backend

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"math"
	"os"
	"runtime"
	"slices"
	"sync/atomic"

	"golang.org/x/sync/errgroup"
)

// bbolt trusts its file: an invalid page number or length crashes the process, at worst in
// a goroutine of bbolt, where we cannot recover. So the structure of a file is verified
// before bbolt reads it. The format, in native byte order:
//
//	page    id (8), flags (2), element count (2), overflow pages (4), elements, bytes
//	branch  element: offset of key from the element (4), key length (4), page id (8)
//	leaf    element: flags (4), offset of key (4), key length (4), value length (4)
//	bucket  a leaf value: root page (8), sequence (8); root 0: a leaf page follows
const (
	headerBytes  = 16
	elementBytes = 16
	bucketBytes  = 16

	// Offsets in the header of a page.
	flagsOffset    = 8
	countOffset    = 10
	overflowOffset = 12

	metaPages = 2 // at the start of the file

	branchPage   = 0x01
	leafPage     = 0x02
	freelistPage = 0x10
	bucketLeaf   = 0x01

	noFreelist = math.MaxUint64
	maxDepth   = 64 // of pages and buckets; claim finds cycles sooner
)

// verifyFile verifies the structure of the bbolt file at path, and checks the digest of its
// records. It returns ErrDamaged if the structure is invalid, and ErrInUse if the file is
// open for writing. It does not use bbolt, which trusts the meta pages.
func verifyFile(path string, check func(verifyResult) error) (verifyResult, error) {
	file, err := os.Open(path)
	if err != nil {
		return verifyResult{}, err
	}
	defer file.Close() // it was only read
	if err := lockShared(file); err != nil {
		return verifyResult{}, err
	}
	defer unlock(file) // a child process that is just starting has a copy of the descriptor, and would keep the lock
	info, err := file.Stat()
	if err != nil {
		return verifyResult{}, err
	}
	m, err := newestMeta(file, info.Size())
	if err != nil {
		return verifyResult{}, err
	}
	v := verifier{file: file, pageBytes: uint64(m.PageBytes), pages: m.Pages, seen: make([]atomic.Uint64, m.Pages/64+1)}
	v.found = verifyResult{transaction: m.Transaction, fileBytes: info.Size()}
	if err := v.tree(m.Root, span{}, 0); err != nil {
		return verifyResult{}, err
	}
	if err := v.freelist(m.Freelist); err != nil {
		return verifyResult{}, err
	}
	return v.found, check(v.found)
}

// verifier walks the pages of a file. The verifiers of its parts share the fields above found.
type verifier struct {
	file      *os.File
	pageBytes uint64
	pages     uint64
	seen      []atomic.Uint64 // bit set of pages
	found     verifyResult
	window    []byte // the pages read last, from page begin on
	begin     uint64

	inBucket bool   // the current tree is that of one bucket, not that of all buckets
	inDigest bool   // the current bucket is the digest's
	seed     uint64 // of the bucket
	isPart   bool   // other verifiers verify the rest of the bucket
}

// span bounds the keys a page may hold: [from, to), where nil is no bound.
type span struct{ from, to []byte }

// claim marks a page as used. It fails if the page is already marked.
func (v *verifier) claim(id uint64) error {
	if id < metaPages || id >= v.pages {
		return damaged("page %d of %d", id, v.pages)
	}
	bit := uint64(1) << (id % 64)
	if v.seen[id/64].Or(bit)&bit != 0 {
		return damaged("page %d is used twice", id)
	}
	return nil
}

// read claims and returns a page with its overflow pages. It is valid until the next read.
func (v *verifier) read(id uint64) ([]byte, error) {
	if err := v.claim(id); err != nil {
		return nil, err
	}
	page, err := v.pagesAt(id, 1)
	if err != nil {
		return nil, err
	}
	if got := binary.NativeEndian.Uint64(page); got != id {
		return nil, damaged("page %d at offset %d says it is %d", id, id*v.pageBytes, got)
	}
	overflow := uint64(binary.NativeEndian.Uint32(page[overflowOffset:]))
	if overflow >= v.pages-id {
		return nil, damaged("page %d continues for %d pages, of %d", id, overflow, v.pages)
	}
	for next := id + 1; next <= id+overflow; next++ {
		if err := v.claim(next); err != nil {
			return nil, err
		}
	}
	return v.pagesAt(id, 1+overflow)
}

// windowPages are read at a time: neighbours in the tree are mostly neighbours in the file.
const windowPages = 16

// pagesAt returns n pages from id on.
func (v *verifier) pagesAt(id, n uint64) ([]byte, error) {
	if id < v.begin || id+n > v.begin+uint64(len(v.window))/v.pageBytes {
		size := int(min(max(windowPages, n), v.pages-id) * v.pageBytes)
		v.window = slices.Grow(v.window[:0], size)[:size]
		got, err := v.file.ReadAt(v.window, int64(id*v.pageBytes))
		if v.begin, v.window = id, v.window[:got]; uint64(got) < n*v.pageBytes {
			return nil, err
		}
	}
	return slices.Clip(v.window[(id-v.begin)*v.pageBytes:][:n*v.pageBytes]), nil
}

// tree verifies page id and all pages below it.
func (v *verifier) tree(id uint64, within span, depth int) error {
	if depth > maxDepth {
		return damaged("page %d is nested too deep", id)
	}
	page, err := v.read(id)
	if err != nil {
		return err
	}
	flags := binary.NativeEndian.Uint16(page[flagsOffset:])
	if flags != leafPage || !v.inBucket {
		page = bytes.Clone(page) // v.read reuses the buffer for the pages below
	}
	switch flags {
	case leafPage:
		err = v.leaf(page, within, depth)
	case branchPage:
		err = v.branch(page, within, depth)
	default:
		err = damaged("flags %#x", flags)
	}
	if err != nil {
		return fmt.Errorf("page %d at offset %d: %w", id, id*v.pageBytes, err)
	}
	return nil
}

// element is an entry of a page.
type element struct {
	key, value []byte
	isBucket   bool
	page       uint64 // of a branch: the page below
}

// elementsOf returns the elements of a page. It checks that they are all within the page, in
// order, and within the span. A span from a branch must begin with the first key of the
// page: bbolt uses that key to find the page in the branch when it changes the page.
func elementsOf(page []byte, within span, leaf bool) ([]element, error) {
	count := int(binary.NativeEndian.Uint16(page[countOffset:]))
	if headerBytes+count*elementBytes > len(page) {
		return nil, damaged("%d elements in %d bytes", count, len(page))
	}
	all := make([]element, count)
	for i := range all {
		body := page[headerBytes+i*elementBytes:]
		word := func(i int) uint64 { return uint64(binary.NativeEndian.Uint32(body[4*i:])) }
		e, offset, keyBytes, valueBytes := &all[i], word(0), word(1), uint64(0)
		if leaf {
			e.isBucket, offset, keyBytes, valueBytes = word(0)&bucketLeaf != 0, word(1), word(2), word(3)
		} else {
			e.page = binary.NativeEndian.Uint64(body[8:])
		}
		if offset+keyBytes+valueBytes > uint64(len(body)) {
			return nil, damaged("element %d lies outside of the page", i)
		}
		e.key, e.value = body[offset:][:keyBytes], body[offset+keyBytes:][:valueBytes]
		if i == 0 && within.from != nil && !bytes.Equal(e.key, within.from) ||
			i > 0 && bytes.Compare(e.key, all[i-1].key) <= 0 ||
			within.to != nil && bytes.Compare(e.key, within.to) >= 0 {
			return nil, damaged("element %d is out of order", i)
		}
	}
	return all, nil
}

func (v *verifier) branch(page []byte, within span, depth int) error {
	all, err := elementsOf(page, within, false)
	if err != nil {
		return err
	}
	if len(all) == 0 {
		return damaged("branch without elements")
	}
	below := func(v *verifier, i int) error {
		within := span{from: all[i].key, to: within.to}
		if i+1 < len(all) {
			within.to = all[i+1].key
		}
		return v.tree(all[i].page, within, depth+1)
	}
	if v.inBucket && !v.isPart && v.pages >= sharedPages {
		return v.inParallel(len(all), below)
	}
	for i := range all {
		if err := below(v, i); err != nil {
			return err
		}
	}
	return nil
}

// sharedPages is the size of a file, in pages, from which on several CPUs verify it.
const sharedPages = 1024

// inParallel lets all CPUs verify the n parts of a bucket.
func (v *verifier) inParallel(n int, verify func(part *verifier, i int) error) error {
	parts := make([]verifier, n)
	windows := make(chan []byte, runtime.GOMAXPROCS(0)) // one per CPU: with large values, each takes megabytes
	for range cap(windows) {
		windows <- nil
	}
	var g errgroup.Group
	for i := range parts {
		part := &parts[i]
		*part = *v
		part.isPart, part.found, part.window = true, verifyResult{}, <-windows
		g.Go(func() error {
			err := verify(part, i)
			windows <- part.window[:0]
			part.window = nil
			return err
		})
	}
	err := g.Wait()
	for _, part := range parts {
		v.found.sum += part.found.sum
		v.found.records += part.found.records
	}
	return err
}

func (v *verifier) leaf(page []byte, within span, depth int) error {
	all, err := elementsOf(page, within, true)
	for _, e := range all {
		switch {
		case e.isBucket == v.inBucket: // etcd's schema has one level of buckets, and no records beside them
			err = damaged("entry %q is at the wrong level", e.key)
		case e.isBucket:
			if err = v.bucket(e.key, e.value, depth); err != nil {
				err = fmt.Errorf("bucket %q: %w", e.key, err)
			}
		case v.inDigest:
			err = v.found.readSaved(e.key, e.value)
		default:
			v.found.change(v.seed, e.key, nil, e.value)
		}
		if err != nil {
			return err
		}
	}
	return err
}

// bucket verifies a bucket. value is its header, followed by its only page if root is 0.
func (v *verifier) bucket(name, value []byte, depth int) error {
	v.inBucket, v.inDigest, v.seed = true, bytes.Equal(name, digestBucket), seedOf(name)
	defer func() { v.inBucket = false }()
	if len(value) < bucketBytes {
		return damaged("header of %d bytes", len(value))
	}
	if root := binary.NativeEndian.Uint64(value); root != 0 {
		return v.tree(root, span{}, depth+1)
	}
	page := value[bucketBytes:]
	if len(page) < headerBytes || binary.NativeEndian.Uint16(page[flagsOffset:]) != leafPage {
		return damaged("no page inside")
	}
	return v.leaf(page, span{}, depth+1)
}

// freelist verifies the list of free pages, if the file has one: no used page may be in it.
func (v *verifier) freelist(id uint64) error {
	if id == noFreelist {
		return nil
	}
	page, err := v.read(id)
	if err != nil {
		return fmt.Errorf("freelist: %w", err)
	}
	if flags := binary.NativeEndian.Uint16(page[flagsOffset:]); flags != freelistPage {
		return damaged("freelist page %d has flags %#x", id, flags)
	}
	ids := page[headerBytes:]
	count := uint64(binary.NativeEndian.Uint16(page[countOffset:]))
	if count == math.MaxUint16 {
		count, ids = binary.NativeEndian.Uint64(ids), ids[8:]
	}
	if count > uint64(len(ids))/8 {
		return damaged("freelist of %d pages in %d bytes", count, len(ids))
	}
	for i := range count {
		if err := v.claim(binary.NativeEndian.Uint64(ids[8*i:])); err != nil {
			return fmt.Errorf("freelist: %w", err)
		}
	}
	return nil
}
