package backend

import (
	"encoding/binary"
	"errors"
	"hash/fnv"
	"io"
	"math"
	"os"
)

const (
	metaMagic   = 0xED0CDAED
	metaVersion = 2
	metaBytes   = 64

	// Bounds of the page size. bbolt looks for the second meta page within them.
	minPageBytes = 1 << 10
	maxPageBytes = 16 << 20
)

// meta is the content of a meta page, after the page's header.
type meta struct {
	Magic, Version, PageBytes, Flags uint32
	Root, Sequence, Freelist         uint64
	Pages, Transaction, Checksum     uint64
}

// newestMeta returns the meta page that bbolt uses: the one with the later transaction
// among those with a correct checksum. The file must have all pages that it lists.
func newestMeta(file *os.File, fileBytes int64) (*meta, error) {
	// The first page tells the page size. If a crash tore it, the second one does, at any possible offset.
	first, err := readMeta(file, 0)
	sized := first
	for at := int64(minPageBytes); sized == nil && err == nil && at <= maxPageBytes; at *= 2 {
		sized, err = readMeta(file, at)
	}
	if err != nil {
		return nil, err
	}
	if sized == nil {
		return nil, damaged("it has no meta page")
	}
	pageBytes := sized.PageBytes
	if pageBytes < minPageBytes || pageBytes > maxPageBytes || pageBytes&(pageBytes-1) != 0 {
		return nil, damaged("pages of %d bytes", pageBytes)
	}
	newest, err := readMeta(file, int64(pageBytes))
	if err != nil {
		return nil, err
	}
	if newest == nil || first != nil && first.Transaction >= newest.Transaction {
		newest = first
	}
	switch {
	case newest == nil:
		return nil, damaged("it has no meta page")
	case newest.PageBytes != pageBytes:
		return nil, damaged("pages of %d bytes and of %d", pageBytes, newest.PageBytes)
	case newest.Pages > uint64(fileBytes)/uint64(pageBytes):
		return nil, damaged("it has %d bytes and should have %d pages of %d", fileBytes, newest.Pages, pageBytes)
	case newest.Transaction > math.MaxInt64: // the next number would overflow to 0, and bbolt would use the older meta page
		return nil, damaged("transaction %d", newest.Transaction)
	}
	return newest, nil
}

// readMeta returns the meta page at an offset, or nil if there is none or it is torn.
func readMeta(file *os.File, at int64) (*meta, error) {
	data := make([]byte, metaBytes)
	if _, err := file.ReadAt(data, at+headerBytes); errors.Is(err, io.EOF) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	m, sum := new(meta), fnv.New64a()
	sum.Write(data[:metaBytes-8])
	_, err := binary.Decode(data, binary.NativeEndian, m)
	if err != nil || m.Magic != metaMagic || m.Version != metaVersion || m.Checksum != sum.Sum64() {
		return nil, err
	}
	return m, nil
}
