// Package election elects one of thousands of agents for a duty, such as that of the monitor.
//
// The agent that creates a key has the duty until its lease ends. The others only watch the key: they have no lease and no
// place in a queue, as they would in an election of package recipes. There is no fencing token, so the duty must bear a second
// agent that believes it has it.
package election

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/locksmith/internal/store/mirror"
	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/recipes"
)

const (
	// TTLSeconds is how long an agent that has crashed stays elected.
	TTLSeconds    = 20
	revokeTimeout = time.Second

	// Of the standbys that find the key gone, about firstCampaigns campaign. Each further look lets campaignGrowth times as many
	// do so: not every peer is a candidate.
	firstCampaigns, campaignGrowth = 32, 4
)

// Config describes a candidate.
type Config struct {
	Client *clientv3.Client
	// Txn commits operations, and repeats them until a member answers.
	Txn func(context.Context, ...clientv3.Op) (*clientv3.TxnResponse, error)
	// Key gets Name as its value, for operators.
	Key, Name string
	// Flags are empty keys that come and go with Key.
	Flags []string
	// Peers is a prefix that has one key for each agent that may be a candidate.
	Peers string
	// IsCutOff, if not nil, reports whether the agent has yet to report after an outage. That comes first.
	IsCutOff func() bool
}

// Candidate is one agent in an election. Only one goroutine may use it.
type Candidate struct {
	config   Config
	watched  *mirror.Mirror   // of the key, while another agent has it
	session  *recipes.Session // of the key, while this one has it
	revision int64            // at which this one was last elected

	peers     int64 // at the last read of the key
	campaigns int64 // how many of them should campaign; 0 while the key exists
}

// New returns a candidate that is not elected. The caller stops it.
func New(config Config) *Candidate {
	c := &Candidate{config: config}
	c.watched = mirror.New(mirror.Config{Store: config.Client, Read: c.readWithPeers, Keys: clientv3.OpGet(config.Key), MaxAge: mirror.StandbyMaxAge})
	return c
}

// readWithPeers executes reads, and counts the peers in the same request.
func (c *Candidate) readWithPeers(ctx context.Context, reads ...clientv3.Op) (*clientv3.TxnResponse, error) {
	count := clientv3.OpGet(c.config.Peers, clientv3.WithPrefix(), clientv3.WithCountOnly())
	resp, err := c.config.Txn(ctx, append(slices.Clip(reads), count)...)
	if err != nil {
		return nil, err
	}
	c.peers = resp.Responses[len(reads)].GetResponseRange().GetCount()
	resp.Responses = resp.Responses[:len(reads)]
	return resp, nil
}

// IsElected reports whether the candidate has won, and its lease has lasted since. It does no I/O.
func (c *Candidate) IsElected() bool { return c.session != nil && c.session.Valid() == nil }

// Owns reports whether the key, as the caller has read it, is this candidate's. kv may be nil.
func (c *Candidate) Owns(kv *mvccpb.KeyValue) bool {
	return c.session != nil && kv.GetLease() == int64(c.session.Lease())
}

// Revision returns the revision at which the candidate was last elected.
func (c *Candidate) Revision() int64 { return c.revision }

// StandsBy reports whether the candidate need not campaign: its watch shows that the key exists, its agent is cut off, or
// enough others campaign. Most calls make no request.
func (c *Candidate) StandsBy(ctx context.Context, now time.Time) bool {
	if c.config.IsCutOff != nil && c.config.IsCutOff() {
		c.watched.Stop() // or the client would resume the watch before the report
		return true
	}
	if c.watched.Sync(ctx, now) == nil && c.watched.Len() > 0 {
		c.campaigns = 0
		return true
	}
	return !c.isDrawn()
}

// isDrawn decides by chance whether this standby campaigns. If all did, the reboot of one machine would cost as much as the fleet
// is large: each campaign makes the store slower, and so lets more standbys find the key gone.
func (c *Candidate) isDrawn() bool {
	c.campaigns = min(max(firstCampaigns, campaignGrowth*c.campaigns), c.peers)
	return c.peers == 0 || rand.N(c.peers) < c.campaigns
}

// Expire makes the next StandsBy ask the store.
func (c *Candidate) Expire() { c.watched.Expire() }

// Campaign elects the candidate if the key does not exist. IsElected has the result.
//
// A campaign that is lost costs at most three requests: only the winner starts a session, whose streams need logins.
func (c *Candidate) Campaign(ctx context.Context) error {
	c.Resign()
	if kv, err := c.commit(ctx); err != nil || kv != nil {
		return err
	}
	client := c.config.Client
	lease, err := recipes.Hedge(coordv1.WithReserve(ctx), client, func(ctx context.Context) (*clientv3.LeaseGrantResponse, error) {
		return client.Grant(ctx, TTLSeconds) // a lease that gets no key expires
	})
	if err != nil {
		return fmt.Errorf("grant a lease for %s: %w", c.config.Key, err)
	}
	kv, err := c.commit(ctx, c.createKeys(lease.ID))
	if err != nil || kv.GetLease() != int64(lease.ID) {
		return err
	}
	if c.session, err = recipes.ResumeSession(ctx, client, lease.ID, &recipes.SessionOptions{TTLSeconds: TTLSeconds}); err != nil {
		c.revoke(lease.ID)
		return err
	}
	c.revision = kv.CreateRevision
	c.watched.Stop()
	return nil
}

func (c *Candidate) createKeys(lease clientv3.LeaseID) clientv3.Op {
	puts := []clientv3.Op{clientv3.OpPut(c.config.Key, c.config.Name, clientv3.WithLease(lease))}
	for _, flag := range c.config.Flags {
		puts = append(puts, clientv3.OpPut(flag, "", clientv3.WithLease(lease)))
	}
	return clientv3.OpTxn([]clientv3.Cmp{clientv3.Compare(clientv3.CreateRevision(c.config.Key), "=", 0)}, puts, nil)
}

// commit returns the key as it is after some writes, or nil. So a write that was repeated has the same result.
func (c *Candidate) commit(ctx context.Context, writes ...clientv3.Op) (*mvccpb.KeyValue, error) {
	resp, err := c.config.Txn(ctx, append(writes, clientv3.OpGet(c.config.Key))...)
	if err != nil {
		return nil, err
	}
	if found := resp.Responses[len(writes)].GetResponseRange().GetKvs(); len(found) > 0 {
		return found[0], nil
	}
	return nil, nil
}

// Resign lets another agent take over.
func (c *Candidate) Resign() {
	if c.session == nil {
		return
	}
	c.session.Detach()
	c.revoke(c.session.Lease())
	c.session = nil
}

func (c *Candidate) revoke(lease clientv3.LeaseID) {
	ctx, cancel := context.WithTimeout(context.Background(), revokeTimeout)
	defer cancel()
	_, _ = recipes.Hedge(ctx, c.config.Client, func(ctx context.Context) (*clientv3.LeaseRevokeResponse, error) { // otherwise it expires
		return c.config.Client.Revoke(ctx, lease)
	})
}

// Stop resigns, and ends the watch.
func (c *Candidate) Stop() {
	c.Resign()
	c.watched.Stop()
}
