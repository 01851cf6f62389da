package main

import (
	"context"
	"errors"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// A client sends its requests to all endpoints in turn. So a command of several requests would always fail while one
// member is cut off or waits for its disk, and that is when operators break locks. The commands for locks therefore begin
// at a member that has just applied an entry of the log.

// nextEndpointAfter is how long an endpoint has to answer before the next one is tried too.
const nextEndpointAfter = 250 * time.Millisecond

// atHealthyMember returns a request whose client uses only the first endpoint that proves healthy.
func (r request) atHealthyMember() request {
	r.needsHealthy = true
	return r
}

// healthyClient returns a client for the first of the endpoints that proves healthy within the command timeout.
func (r request) healthyClient(endpoints []string) (*clientv3.Client, error) {
	if _, err := r.shared(); err != nil { // it may ask for a password, which takes time
		return nil, err
	}
	defer r.within(r.commandTimeout)()
	type trial struct {
		client *clientv3.Client
		err    error
	}
	trials, decided := make(chan trial), make(chan struct{})
	defer close(decided)
	for i, endpoint := range endpoints {
		next := time.AfterFunc(time.Duration(i)*nextEndpointAfter, func() {
			client, err := r.tryEndpoint(endpoint)
			select {
			case trials <- trial{client, err}:
			case <-decided:
				if err == nil {
					client.Close()
				}
			}
		})
		defer next.Stop()
	}
	var first error
	for range endpoints {
		t := <-trials
		if t.err == nil {
			return t.client, nil
		}
		if errors.Is(t.err, rpctypes.ErrAuthFailed) { // the others would say the same
			return nil, t.err
		}
		if first == nil {
			first = t.err
		}
	}
	return nil, first
}

// tryEndpoint returns a client for one endpoint once that has applied an entry. A read would not do: in a quiet cluster,
// a member whose disk hangs answers reads until the next write.
func (r request) tryEndpoint(endpoint string) (*clientv3.Client, error) {
	client, err := r.client(endpoint)
	if err != nil {
		return nil, err
	}
	// The revocation of no lease goes through the log, changes nothing, and needs neither space nor a permission.
	if _, err := client.Revoke(r.ctx, clientv3.NoLease); err != nil && !errors.Is(err, rpctypes.ErrLeaseNotFound) {
		client.Close()
		return nil, err
	}
	return client, nil
}

// getFromAnyMember reads a key with a client for all endpoints. It leaves a member that does not answer, and gives each
// further try more time.
func (r request) getFromAnyMember(key string) (*clientv3.GetResponse, error) {
	for timeout := 2 * nextEndpointAfter; ; timeout += timeout / 2 {
		try, cancel := context.WithTimeout(r.ctx, timeout)
		resp, err := r.Get(try, key)
		cancel()
		if !errors.Is(err, context.DeadlineExceeded) || r.ctx.Err() != nil {
			return resp, err
		}
	}
}
