package wal

import (
	"io"
	"slices"
)

// windowBytes is how much of a segment is read at a time, unless a frame is larger.
const windowBytes = 256 << 10

// window reads a segment in pieces, so that the size of a segment does not matter for memory.
type window struct {
	file   *io.SectionReader
	offset int64 // of buf in the file
	buf    []byte
	err    error // of the first read that failed
}

// use moves the window to another file.
func (w *window) use(file *io.SectionReader) { w.file, w.offset, w.buf = file, 0, w.buf[:0] }

// at returns n bytes from an offset, or fewer at the end of the file. They are valid until the next call. After an error
// it returns nothing, so check err before drawing a conclusion from missing bytes.
func (w *window) at(offset, n int64) []byte {
	left := w.file.Size() - offset
	if n = min(n, left); n <= 0 || w.err != nil {
		return nil
	}
	if offset < w.offset || offset+n > w.offset+int64(len(w.buf)) {
		size := int(min(max(n, windowBytes), left))
		w.offset, w.buf = offset, slices.Grow(w.buf[:0], size)[:size]
		if read, err := w.file.ReadAt(w.buf, offset); read < size {
			w.err = err
			return nil
		}
	}
	return w.buf[offset-w.offset:][:n]
}
