package locks

import (
	"context"
	"errors"
	"fmt"
	"io"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/cmd/coordctl/internal/cli"
	"github.com/coordd/coordd/cmd/coordctl/internal/output"
	"github.com/coordd/coordd/cmd/internal/supervisor"
	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/proto/storeerr"
	"github.com/coordd/coordd/recipes"
)

// request is one run of a command that acquires something or waits for it. Like cli.Request, it is passed on by value.
type request struct {
	cli.Request
	owner        *recipes.Session     // of what the command acquires; nil outside of holding
	holdsNothing bool                 // see holdingNothing
	terminal     *supervisor.Terminal // nil outside of wrapping, and without a controlling terminal
}

func newRequest(r cli.Request) request { return request{Request: r} }

// holding runs f with an owner, whose lease is kept alive. After f it revokes the lease, which releases everything f acquired.
func (r request) holding(ttlSeconds int64, f func(request) error) error {
	return r.Connect(func(connected cli.Request) (err error) {
		r.Request = connected
		if r.owner, err = r.openSession(&recipes.SessionOptions{TTLSeconds: ttlSeconds, Warn: r.printWarning}); err != nil {
			return err
		}
		err = f(r)
		closeErr := r.owner.Close() // also after a failure
		isLost := errors.Is(err, errLost) || errors.Is(err, recipes.ErrSessionExpired)
		if isLost && storeerr.IsAccess(closeErr) { // so were the renewals
			return fmt.Errorf("%w; the cluster refuses this user: %w", err, closeErr)
		}
		if err != nil {
			return err
		}
		if closeErr != nil && r.WrapsChild { // after an error, the caller would repeat finished work
			r.Notef("Warning: the cluster has not confirmed the release, so others may have to wait for the TTL: %s", cli.ErrorText(closeErr))
			return nil
		}
		return closeErr
	})
}

// printWarning prints a warning of the owner, with advice.
func (r request) printWarning(warning error) {
	switch {
	case errors.Is(warning, recipes.ErrKindDiffers):
		r.Notef("Warning: %v; use each name for one kind", warning)
	case errors.Is(warning, recipes.ErrScheduleDiffers):
		r.Notef("Warning: %v; give all hosts the same --schedule, with a time zone", warning)
	default:
		r.Notef("Warning: %v", warning)
	}
}

// holdingNothing returns a request for a command that reads or ends what others hold. It works without a lease.
func holdingNothing(r cli.Request) request {
	return request{Request: r, holdsNothing: true}
}

// openSession returns the command's session. A full etcd grants no lease: then a command that holds nothing gets a session
// without one.
func (r request) openSession(o *recipes.SessionOptions) (*recipes.Session, error) {
	ctx, cancel := context.WithTimeout(r.Ctx, r.CommandTimeout)
	defer cancel()
	s, err := recipes.NewSession(ctx, r.Client, o)
	if r.holdsNothing && coordv1.LacksSpace(err) {
		return recipes.AttachSession(r.Ctx, r.Client, clientv3.NoLease), nil
	}
	return s, err
}

func checkTTL(seconds int64) error {
	if err := cli.CheckRange("--ttl", seconds, 1, recipes.MaxTTLSeconds); err != nil {
		return fmt.Errorf("%w seconds", err)
	}
	return nil
}

// errLost matches the error of a hold that was lost, or was about to be lost while a command ran.
var errLost = errors.New("lost")

// lost returns the error for the loss of a resource such as "lock report".
func lost(resource string, why error) error {
	return fmt.Errorf("%w the %s: %w", errLost, resource, why)
}

// awaitEnd waits until the request's context ends, which is no error, or the hold of the resource ends. It prints who
// asks for a release; with yield, it then returns.
func awaitEnd(r request, resource string, h *recipes.Hold, yield bool) error {
	for askedFor := h.ReleaseAsked(); ; {
		select {
		case <-r.Ctx.Done():
			return nil
		case <-h.Context().Done():
			// A script learns of the loss when coordctl exits. That must not wait for a cluster that does not answer.
			if errors.Is(r.owner.Valid(), recipes.ErrSessionExpired) {
				r.owner.Detach()
			}
			return lost(resource, whyLost(h, context.Cause(h.Context())))
		case <-askedFor:
			askedFor = nil
			printReleaseRequest(r.Stderr, h.Asker())
			if yield {
				return nil
			}
		}
	}
}

// whyLost puts the library's error about the end of a hold into an operator's words. A client that breaks a lock first
// asks for its release, with a reason.
func whyLost(h *recipes.Hold, err error) error {
	switch asker := h.Asker(); {
	case errors.Is(err, recipes.ErrKeyDeleted) && asker != nil:
		return fmt.Errorf("it was broken (%s)", asked(new(output.Text), *asker))
	case errors.Is(err, recipes.ErrKeyDeleted):
		return errors.New("its key was deleted from the store")
	case errors.Is(err, recipes.ErrSessionExpired):
		return errors.New("the cluster has not renewed the session in time")
	case errors.Is(err, recipes.ErrLeaseGone):
		return errors.New("its lease has expired, or was revoked")
	}
	return err
}

// printReleaseRequest prints who asks for the release of the hold.
func printReleaseRequest(stderr io.Writer, asker *recipes.Holder) {
	fmt.Fprintln(stderr, "coordctl:", asked(new(output.Text), *asker))
}

// showHeld prints the key of a hold, as etcdctl does.
func showHeld(r cli.Request, resource, key string) error {
	resp, err := recipes.Hedge(r.Ctx, r.Client, func(ctx context.Context) (*clientv3.GetResponse, error) { return r.Get(ctx, key) })
	if err == nil && len(resp.Kvs) == 0 {
		err = lost(resource, fmt.Errorf("the key %s is gone", key))
	}
	return r.PrintUnless(output.Range((*pb.RangeResponse)(resp)), err)
}

// holdResult describes a hold: its key in the store, and the fencing token.
func holdResult(h *recipes.Hold) output.Result {
	shown := struct {
		Key      string `json:"key"`
		Revision int64  `json:"revision"`
		Token    string `json:"token"`
	}{h.Key(), h.Token().Revision(), h.Token().String()}
	return output.Result{JSON: shown, Text: func(t *output.Text) {
		t.Linef("%s\n%s", shown.Key, shown.Token)
		t.Quoted("Key", shown.Key)
		t.Field("Revision", shown.Revision)
		t.Quoted("Token", shown.Token)
	}}
}
