package locks

import (
	"context"
	"errors"
	"net/url"
	"os"
	"slices"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/recipes"
)

// enclosingHoldsVariable tells a coordctl below a child which holds it runs under. The value has the form of a URL's
// query, and maps each resourceName to the keys of its holds.
const enclosingHoldsVariable = "COORDD_ENCLOSING_HOLDS"

func enclosingHolds() url.Values {
	holds, _ := url.ParseQuery(os.Getenv(enclosingHoldsVariable)) // a damaged entry costs only a warning
	return holds
}

// resourceName returns the kind and the name of what the options acquire.
func (o *runOptions) resourceName() string {
	if o.weight > 0 {
		return "semaphore " + o.lock
	}
	return "lock " + o.lock
}

// enclosingHoldsWith returns the entry of enclosingHoldsVariable for the environment of a child under the hold.
func (o *runOptions) enclosingHoldsWith(hold *recipes.Hold) string {
	holds := enclosingHolds()
	holds.Add(o.resourceName(), hold.Key())
	return enclosingHoldsVariable + "=" + holds.Encode()
}

// takeOrWarn is take, but warns before it waits for something that an enclosing coordctl holds. That is no error,
// because the enclosing command may have started this one as a daemon.
func (o *runOptions) takeOrWarn(r request) (*recipes.Hold, error) {
	// The name alone does not tell: the enclosing hold may have ended, or belong to another cluster.
	if o.timeout == 0 || !slices.ContainsFunc(enclosingHolds()[o.resourceName()], r.keyExists) {
		return o.take(r)
	}
	try := *o
	try.timeout = 0
	hold, err := try.take(r) // a second reader, or a second slot, may not have to wait
	if !errors.Is(err, recipes.ErrLocked) {
		return hold, err
	}
	r.Notef("Warning: waiting for the %s, under which this command already runs; it is not reentrant, so the wait may never end",
		o.resourceName())
	return o.take(r)
}

// keyExists reports whether the store confirms that it has the key.
func (r request) keyExists(key string) bool {
	defer r.Within(r.CommandTimeout)()
	resp, err := recipes.Hedge(r.Ctx, r.Client, func(ctx context.Context) (*clientv3.GetResponse, error) {
		return r.Get(ctx, key, clientv3.WithCountOnly())
	})
	return err == nil && resp.Count > 0
}
