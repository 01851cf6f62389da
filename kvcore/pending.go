package kvcore

import (
	"errors"

	"google.golang.org/protobuf/proto"
)

// ErrResponseLost says that a write has succeeded, but a compaction or snapshot removed the data for its response.
var ErrResponseLost = errors.New("kvcore: the request has succeeded, but its large response was compacted before it could be sent")

// Pending is a write's response whose reads exceed Options.EagerBytes. It keeps the view of each read instead of the result.
// Call Load to get the results. Members that answer no client never copy them.
type Pending struct {
	proto.Message // lacks the results of reads
	store         *Store
	reads         []lateRead
}

// lateRead is a read of a write request, with the state that the request had at that point.
type lateRead struct {
	view  view
	fill  func(*readTxn) // puts the result into the response
	clear func()
}

// Load returns the whole response. It fails with the budget's error, after which it may be called again, with
// ErrResponseLost, or because the store is damaged. It is not safe for concurrent use.
func (p *Pending) Load(options ReadOptions) (proto.Message, error) {
	r := &readTxn{store: p.store, options: options}
	p.fill(r)
	err := r.close()
	if err == nil {
		return p.Message, nil
	}
	p.clear()
	if errors.Is(err, errStale) || errors.Is(err, ErrClosed) {
		return nil, ErrResponseLost
	}
	return nil, err
}

// inspect calls f with the whole response, without copying its values. Only the writer may call it, before the entry ends.
func (p *Pending) inspect(f func(proto.Message)) {
	r := &readTxn{borrows: true}
	p.fill(r)
	f(p.Message)
	p.clear()
	assertIntact(r.close())
}

// fill lets all reads share one reader of the backend. That is newer than each of their views.
func (p *Pending) fill(r *readTxn) {
	for i := range p.reads {
		r.view = &p.reads[i].view
		r.index = r.view.index.Reader
		p.reads[i].fill(r)
	}
}

func (p *Pending) clear() {
	for _, read := range p.reads {
		read.clear()
	}
}

// errNotEager ends a read that must be left to Pending.
var errNotEager = errors.New("kvcore: the entry has read too much")

// entryReads are the reads for the responses of the current entry.
type entryReads struct {
	budget *Budget    // nil without Options.EagerBytes
	left   int        // of Options.EagerBytes
	late   []lateRead // of the current request
}

func (e *entryReads) take(bytes int) error {
	if e.left -= bytes; e.left < 0 {
		return errNotEager
	}
	return nil
}

// readInto sets a field of the current request's response to what read returns for the current state: now, or in Pending.Load.
func readInto[T any](s *Store, field *T, read func(*readTxn) T) {
	r := s.newReadTxn()
	r.options.Budget = s.reads.budget
	result := read(r)
	if err := r.close(); !errors.Is(err, errNotEager) {
		assertIntact(err)
		*field = result
		return
	}
	s.reads.late = append(s.reads.late, lateRead{
		view:  s.freeze(),
		fill:  func(r *readTxn) { *field = read(r) },
		clear: func() { *field = *new(T) },
	})
}

// endReads returns the response of the current request, or a Pending for it.
func (s *Store) endReads(response proto.Message) proto.Message {
	s.reads.budget.restart() // so a request that reads little is never pending
	if len(s.reads.late) == 0 {
		return response
	}
	p := &Pending{Message: response, store: s, reads: s.reads.late}
	s.reads.late = nil
	return p
}
