package main

import (
	"context"
	"errors"
	"fmt"
	"io"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/proto/storeerr"
	"github.com/coordd/coordd/recipes"
)

// holding runs f with an owner, whose lease is kept alive. After f it revokes the lease, which releases everything f acquired.
func (r request) holding(ttlSeconds int64, f func(request) error) error {
	return r.connect(r.endpoints, func(r request) (err error) {
		if r.owner, err = r.openSession(&recipes.SessionOptions{TTLSeconds: ttlSeconds, Warn: r.printWarning}); err != nil {
			return err
		}
		err = f(r)
		closeErr := r.owner.Close()                                 // also after a failure
		if errors.Is(err, errLost) && storeerr.IsAccess(closeErr) { // so were the renewals
			return fmt.Errorf("%w; the cluster refuses this user: %w", err, closeErr)
		}
		if err != nil {
			return err
		}
		if closeErr != nil && r.wrapsChild { // after an error, the caller would repeat finished work
			r.notef("Warning: the cluster has not confirmed the release, so others may have to wait for the TTL: %s", errorText(closeErr))
			return nil
		}
		return closeErr
	})
}

// printWarning prints a warning of the owner, with advice.
func (r request) printWarning(warning error) {
	switch {
	case errors.Is(warning, recipes.ErrLimitDiffers):
		r.notef("Warning: %v; `coordctl semaphore limit` changes it", warning)
	case errors.Is(warning, recipes.ErrKindDiffers):
		r.notef("Warning: %v; use each name for one kind", warning)
	case errors.Is(warning, recipes.ErrScheduleDiffers):
		r.notef("Warning: %v; give all hosts the same --schedule, with a time zone", warning)
	default:
		r.notef("Warning: %v", warning)
	}
}

// holdingNothing returns a request for a command that reads or ends what others hold. It works without a lease.
func (r request) holdingNothing() request {
	r.holdsNothing = true
	return r
}

// openSession returns the command's session. A full etcd grants no lease: then a command that holds nothing gets a session
// without one.
func (r request) openSession(o *recipes.SessionOptions) (*recipes.Session, error) {
	ctx, cancel := context.WithTimeout(r.ctx, r.commandTimeout)
	defer cancel()
	s, err := recipes.NewSession(ctx, r.Client, o)
	if r.holdsNothing && coordv1.LacksSpace(err) {
		return recipes.AttachSession(r.ctx, r.Client, clientv3.NoLease), nil
	}
	return s, err
}

func checkTTL(seconds int64) error {
	if err := checkRange("--ttl", seconds, 1, recipes.MaxTTLSeconds); err != nil {
		return fmt.Errorf("%w seconds", err)
	}
	return nil
}

// errLost begins the error of a hold that was lost, or was about to be lost while a command ran.
var errLost = errors.New("lost what was held")

// awaitEnd waits until the request's context ends, which is no error, or the hold ends. It prints who asks for a release;
// with yield, it then returns.
func awaitEnd(r request, h *recipes.Hold, yield bool) error {
	for askedFor := h.ReleaseAsked(); ; {
		select {
		case <-r.ctx.Done():
			return nil
		case <-h.Context().Done():
			// A script learns of the loss when coordctl exits. That must not wait for a cluster that does not answer.
			if errors.Is(r.owner.Valid(), recipes.ErrSessionExpired) {
				r.owner.Detach()
			}
			return fmt.Errorf("%w: %w", errLost, whyLost(h))
		case <-askedFor:
			askedFor = nil
			printReleaseRequest(r.stderr, h.Asker())
			if yield {
				return nil
			}
		}
	}
}

// whyLost returns why the hold has ended, or nil if it has not. A client that breaks a lock first asks for its release,
// with a reason.
func whyLost(h *recipes.Hold) error {
	why := context.Cause(h.Context())
	if asker := h.Asker(); asker != nil && errors.Is(why, recipes.ErrKeyDeleted) {
		return fmt.Errorf("it was broken: %w (%s)", why, asked(new(text), *asker))
	}
	return why
}

// printReleaseRequest prints who asks for the release of the hold.
func printReleaseRequest(stderr io.Writer, asker *recipes.Holder) {
	fmt.Fprintln(stderr, "coordctl:", asked(new(text), *asker))
}

// showHeld prints the key of a hold, as etcdctl does.
func showHeld(r request, key string) error {
	resp, err := recipes.Hedge(r.ctx, r.Client, func(ctx context.Context) (*clientv3.GetResponse, error) { return r.Get(ctx, key) })
	if err == nil && len(resp.Kvs) == 0 {
		err = fmt.Errorf("%w: the key %s is gone", errLost, key)
	}
	return r.printUnless(rangeResult((*pb.RangeResponse)(resp)), err)
}

// holdResult describes a hold: its key in the store, and the fencing token.
func holdResult(h *recipes.Hold) result {
	shown := struct {
		Key      string `json:"key"`
		Revision int64  `json:"revision"`
		Token    string `json:"token"`
	}{h.Key(), h.Token().Revision(), h.Token().String()}
	return result{json: shown, text: func(t *text) {
		t.linef("%s\n%s", shown.Key, shown.Token)
		t.quoted("Key", shown.Key)
		t.field("Revision", shown.Revision)
		t.quoted("Token", shown.Token)
	}}
}
