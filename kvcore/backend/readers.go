package backend

import (
	"cmp"
	"fmt"
	"io"
	"iter"
	"sync"
	"sync/atomic"
)

// Content is the content of a store after one commit. Do not modify the bytes that it returns.
type Content interface {
	// Get returns the value of key, nil if absent. The value of a present key is never nil.
	Get(bucket Bucket, key []byte) []byte

	// Ascend yields the records with keys in [from, to), in order. A nil from is the first
	// key, a nil to the end of the bucket.
	Ascend(bucket Bucket, from, to []byte) iter.Seq2[[]byte, []byte]

	// Size returns the number of bytes that WriteTo writes.
	Size() int64

	// WriteTo writes the whole content in the format that the implementation opens.
	WriteTo(w io.Writer) (int64, error)

	end() // frees resources after the last Release
}

// A Reader is the content of the store that all readers of one commit share, safe for
// concurrent use. Its bytes stay valid until Release.
type Reader struct {
	Content
	holders      atomic.Int64 // the backend while this is its newest reader, and each caller of Reader. Zero is final
	unfinished   *sync.WaitGroup
	index, term  uint64
	total, inUse int64 // bytes of the store
}

// Applied returns the applied position of this content.
func (r *Reader) Applied() (index, term uint64) { return r.index, r.term }

// Release ends the use of the Reader. The last Release of an outdated one frees resources.
func (r *Reader) Release() {
	switch n := r.holders.Add(-1); {
	case n < 0:
		panic(fmt.Sprintf("backend: reader released too often: %d holders", n))
	case n == 0:
		r.end()
		r.unfinished.Done()
	}
}

// readers implements the methods that all backends share.
type readers struct {
	commit     sync.Mutex             // held by Commit and Retire
	newest     atomic.Pointer[Reader] // nil once closed
	unfinished sync.WaitGroup         // readers not yet released
}

func (r *readers) Begin(index, term uint64) *Batch { return &Batch{index: index, term: term} }

// show makes c the content that Reader returns.
func (r *readers) show(c Content, total, inUse int64) {
	next := &Reader{Content: c, unfinished: &r.unfinished, total: total, inUse: inUse}
	next.holders.Store(1)
	next.index, next.term = decodeUint64(c.Get(Meta, IndexKey)), decodeUint64(c.Get(Meta, termKey))
	r.unfinished.Add(1)
	if last := r.newest.Swap(next); last != nil {
		last.Release()
	}
}

func (r *readers) Retire() {
	r.commit.Lock()
	defer r.commit.Unlock()
	if last := r.newest.Swap(nil); last != nil {
		last.Release()
	}
}

func (r *readers) Close() error {
	r.Retire()
	r.unfinished.Wait()
	return nil
}

func (r *readers) Reader() *Reader {
	for {
		newest := r.newest.Load()
		if newest == nil {
			return nil
		}
		if n := newest.holders.Load(); n > 0 && newest.holders.CompareAndSwap(n, n+1) {
			return newest
		}
	}
}

// last returns the newest reader without holding it, or an empty one after Close.
func (r *readers) last() *Reader { return cmp.Or(r.newest.Load(), &Reader{}) }

func (r *readers) Applied() (index, term uint64) { return r.last().Applied() }

func (r *readers) Size() (total, inUse int64) {
	last := r.last()
	return last.total, last.inUse
}
