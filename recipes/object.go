package recipes

import (
	"context"
	"errors"
	"fmt"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/recipes/fence"
	"github.com/coordd/coordd/recipes/internal/contexts"
	"github.com/coordd/coordd/recipes/internal/keys"
)

// object is the common part of all recipes: something with a name.
type object struct {
	session *Session
	what    string // kind, for error messages
	path    string
	reason  string
	limit   int64 // that the caller expects of a semaphore, or 0
	err     error // invalid name or options; every call returns it

	call *callOptions // nil except in a call of a Locker
}

// callOptions are what differs between the calls of a Locker that share a session.
type callOptions struct {
	identity string // replaces that of the session, unless it is ""
	onWait   func() // is called when the store has said that the acquisition must wait
	onLoss   func() // is called when a try goes on although the store has given several grants to others

	reportsHold bool // the call reports its hold itself, so SessionOptions.Notify need not hear of it

	// reads are what the caller will need once it has the lock. If the fast path has performed them, it sets answers.
	reads   []clientv3.Op
	answers []*pb.ResponseOp

	// For the locks of Share.
	shards int            // the count that the entry carries
	when   []clientv3.Cmp // conditions for entering the queue; if they fail, the error is ErrKeyDeleted
}

// newObject returns an object. invalid is the error of its options.
func newObject(s *Session, what, prefix, name, reason string, invalid error) object {
	path, err := keys.Path(prefix, name)
	return object{session: s, what: what, path: path, reason: reason, err: errors.Join(invalid, err)}
}

// name returns the name that the caller has given.
func (o *object) name() string { return o.layout().name(o.path) }

// do performs one call, which ends with the session at the latest.
func (o *object) do(ctx context.Context, verb string, call func(context.Context) error) error {
	if o.err != nil {
		return o.err
	}
	return perform(ctx, o.session, verb+" "+o.what+" "+o.path, call)
}

// query performs the reads of a call that also works after the session has ended. what names the call in errors.
func (o *object) query(ctx context.Context, what string, reads ...clientv3.Op) (*clientv3.TxnResponse, error) {
	if o.err != nil {
		return nil, o.err
	}
	resp, err := o.session.store.read(ctx, reads...)
	if err != nil {
		return nil, fmt.Errorf("recipes: %s %s: %w", what, o.path, err)
	}
	return resp, nil
}

// failed adds the object to an error.
func (o *object) failed(err error) error {
	return fmt.Errorf("recipes: %s %s: %w", o.what, o.path, err)
}

// lost returns the error for a key of the session that is gone: why the session has ended, if it has.
func (o *object) lost() error {
	if err := o.session.checkLease(); err != nil {
		return err
	}
	return o.keyDeleted()
}

func (o *object) keyDeleted() error {
	return &LostError{What: o.what + " " + o.path, Err: ErrKeyDeleted}
}

// acquirable is an object with holders and waiters: a lock, a semaphore, an election or a queue.
type acquirable struct {
	object
	attempt string // "" makes a new one for each acquisition
}

// Resource is the name that fencing tokens have for this resource: pass it to fence.NewGuard and similar functions. It
// is "" if the name is invalid.
func (p acquirable) Resource() string { return resourceOf(p.path) }

// resourceOf returns the form that a path has in tokens.
func resourceOf(path string) string {
	token, _ := fence.New(fence.Fields{Mode: fence.Exclusive, Revision: 1, Resource: path}) // the zero Token if path is ""
	return token.Fields().Resource
}

// validateOptions names the first option that is out of range.
func validateOptions(prefix, reason, attempt string) error {
	switch {
	case strings.HasSuffix(prefix, "/") || len(prefix) > MaxPrefixBytes:
		return fmt.Errorf("recipes: prefix %q ends in a slash or has more than %d bytes", prefix, MaxPrefixBytes)
	case len(reason) > MaxReasonBytes:
		return fmt.Errorf("recipes: reason has %d bytes, at most %d", len(reason), MaxReasonBytes)
	case attempt != "" && !keys.IsAttempt(attempt):
		return fmt.Errorf("recipes: attempt %q is not %d lower-case hexadecimal digits", attempt, keys.AttemptDigits)
	}
	return nil
}

// checkValue limits a value before it is sent, because the client's error for an oversized message looks like a
// transient one. For an attached session, the store decides.
func checkValue(s *Session, value string) error {
	if len(value) > MaxValueBytes && !s.kind.servesOneCall() {
		return fmt.Errorf("recipes: value has %d bytes, at most %d", len(value), MaxValueBytes)
	}
	return nil
}

// valueOf returns a copy of some options. nil means the zero options.
func valueOf[O any](o *O) (options O) {
	if o != nil {
		options = *o
	}
	return options
}

// newAttempt returns the attempt of the options, or else a name that no other attempt has or had.
func (p *acquirable) newAttempt() string {
	if p.attempt != "" {
		return p.attempt
	}
	return keys.NewAttempt()
}

// entryIn returns the entry of an attempt from newAttempt in a directory.
func (p *acquirable) entryIn(dir, attempt, value string) *entry {
	e := p.newEntry(p.path+dir+attempt, value)
	e.named = p.attempt != ""
	return e
}

// Kind is for coordd's own programs. It is a kind of recipe, such as "lock", with the prefix of its keys.
type Kind struct{ Name, Prefix string }

// The names of the kinds that have holders and waiters.
const (
	lockKind      = "lock"
	semaphoreKind = "semaphore"
	electionKind  = "election"
	queueKind     = "queue"
)

// perform runs one call of a recipe, which ends with the session at the latest. what names the call in errors.
func perform(ctx context.Context, s *Session, what string, call func(context.Context) error) error {
	if err := errors.Join(s.Valid(), ctx.Err()); err != nil {
		return fmt.Errorf("recipes: %s: %w", what, err)
	}

	ctx, stop := contexts.Merge(ctx, s.ctx)
	defer stop()
	if err := call(ctx); err != nil {
		return fmt.Errorf("recipes: %s: %w", what, err)
	}
	return nil
}
