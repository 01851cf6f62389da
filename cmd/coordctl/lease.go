package main

import (
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/spf13/pflag"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/sync/errgroup"

	"github.com/coordd/coordd/recipes/input"
)

func leaseCommand() command {
	var ttlSeconds int64
	return command{
		use:   "lease",
		short: "Manage leases, which delete their keys when they expire",
		example: `  coordctl lease grant 60
  coordctl put --lease 694d7c1cbd2c8a0a /services/web/1 10.0.0.7:8080
  coordctl lease keep-alive 694d7c1cbd2c8a0a`,
		sub: []command{withFlags(leaseTimeToLiveCommand), withFlags(leaseKeepAliveCommand), {
			use:   "grant <ttl>",
			short: "Create a lease that expires after ttl seconds unless renewed",
			example: `  coordctl lease grant 60
  coordctl lease grant 5m`,
			formats: allFormats,
			args:    exactly(1, "the time to live in seconds"),
			check: func(r request) (err error) {
				if ttlSeconds, err = input.Signed(r.args[0], input.Seconds); err != nil {
					return badArguments("bad TTL: %w", err)
				}
				return nil
			},
			ask: func(r request) (result, error) { return grant(r, ttlSeconds) },
		}, {
			use:     "revoke <leaseID>",
			short:   "Revoke a lease and delete its keys",
			example: `  coordctl lease revoke 694d7c1cbd2c8a0a`,
			args:    oneLease,
			check:   checkLease,
			ask: func(r request) (result, error) {
				resp, err := r.Revoke(r.ctx, r.lease())
				if err != nil {
					err = fmt.Errorf("failed to revoke lease (%w)", err)
				}
				return done((*pb.LeaseRevokeResponse)(resp), "lease %016x revoked", r.lease()), err
			},
		}, {
			use:   "list",
			short: "List the active leases",
			example: `  coordctl lease list
  coordctl lease list -w table              # with their times and the number of their keys`,
			formats: allFormats,
			ask:     listLeases,
		}},
	}
}

var oneLease = exactly(1, "a lease ID")

func checkLease(r request) error {
	_, err := parseLeaseID(r.args[0])
	return err
}

// lease returns the argument of a command with checkLease.
func (r request) lease() clientv3.LeaseID {
	id, _ := parseLeaseID(r.args[0])
	return id
}

// parseLeaseID parses a lease ID in hexadecimal, as all outputs except JSON show it.
func parseLeaseID(s string) (clientv3.LeaseID, error) {
	id, err := strconv.ParseInt(s, 16, 64)
	if err != nil {
		return 0, badArguments("bad lease ID %q: it must be a hexadecimal number; `coordctl lease list` shows the IDs", s)
	}
	return clientv3.LeaseID(id), nil
}

// leaseMessage is a response about one lease.
type leaseMessage interface {
	response
	GetID() int64
	GetTTL() int64
}

// leaseResult returns the result of a response about one lease. etcdctl's JSON is that of the client's type, resp.
func leaseResult(resp any, m leaseMessage, write func(*text)) result {
	return result{resp, m, func(t *text) {
		t.header(m.GetHeader())
		t.field("ID", t.leaseID(m.GetID()))
		t.field("TTL", m.GetTTL())
		write(t)
	}}
}

func grant(r request, ttlSeconds int64) (result, error) {
	l, err := r.Grant(r.ctx, ttlSeconds)
	if err != nil {
		return result{}, fmt.Errorf("failed to grant lease (%w)", err)
	}
	return leaseResult(l, &pb.LeaseGrantResponse{Header: l.ResponseHeader, ID: int64(l.ID), TTL: l.TTL, Error: l.Error}, func(t *text) {
		t.linef("lease %016x granted with TTL(%ds)", l.ID, l.TTL)
		t.table("lease", "ttl")
		t.row(fmt.Sprintf("%016x", l.ID), l.TTL)
	}), nil
}

func leaseTimeToLiveCommand(f *pflag.FlagSet) command {
	keys := f.Bool("keys", false, "also show the keys attached to the lease")
	return command{
		use:     "timetolive <leaseID>",
		short:   "Show the remaining time of a lease",
		example: `  coordctl lease timetolive --keys 694d7c1cbd2c8a0a`,
		formats: allFormats,
		args:    oneLease,
		check:   checkLease,
		ask: func(r request) (result, error) {
			var opts []clientv3.LeaseOption
			if *keys {
				opts = append(opts, clientv3.WithAttachedKeys())
			}
			l, err := r.TimeToLive(r.ctx, r.lease(), opts...)
			if err != nil {
				return result{}, withCode(exitBadConnection, err)
			}
			m := &pb.LeaseTimeToLiveResponse{Header: l.ResponseHeader, ID: int64(l.ID), TTL: l.TTL, GrantedTTL: l.GrantedTTL, Keys: l.Keys}
			return leaseResult(l, m, func(t *text) { t.timeToLive(m, *keys) }), nil
		},
	}
}

func (t *text) timeToLive(l *pb.LeaseTimeToLiveResponse, withKeys bool) {
	t.field("GrantedTTL", l.GrantedTTL)
	var cells []string
	for _, key := range l.Keys {
		t.quoted("Key", string(key))
		cells = append(cells, t.cell(key))
	}
	id, state := fmt.Sprintf("%016x", l.ID), fmt.Sprintf("granted with TTL(%ds), remaining(%ds)", l.GrantedTTL, l.TTL)
	if withKeys {
		state += fmt.Sprintf(", attached keys(%s)", l.Keys)
		t.table("lease", "granted ttl", "remaining", "keys")
		t.row(id, l.GrantedTTL, l.TTL, strings.Join(cells, ", "))
	} else {
		t.table("lease", "granted ttl", "remaining")
		t.row(id, l.GrantedTTL, l.TTL)
	}
	if l.GrantedTTL == 0 && l.TTL == -1 {
		state = "already expired"
	}
	t.linef("lease %s %s", id, state)
}

func leaseKeepAliveCommand(f *pflag.FlagSet) command {
	once := f.Bool("once", false, "renew the lease once and exit")
	return command{
		use:   "keep-alive <leaseID>",
		short: "Renew a lease until interrupted",
		long:  "Renew a lease until you interrupt the command, or until the lease expires or is revoked. Interrupting does not revoke it.",
		example: `  coordctl lease keep-alive 694d7c1cbd2c8a0a
  coordctl lease keep-alive --once 694d7c1cbd2c8a0a`,
		longRunning: true,
		formats:     messageFormats,
		args:        oneLease,
		check:       checkLease,
		run: func(r request) error {
			if !*once {
				return r.follow(keepAlive)
			}
			return r.call(func(r request) error {
				resp, err := r.KeepAliveOnce(r.ctx, r.lease())
				if err != nil {
					return withCode(exitBadConnection, err)
				}
				return r.print(renewalResult(resp))
			})
		},
	}
}

func keepAlive(r request) error {
	renewals, err := r.KeepAlive(r.ctx, r.lease())
	if err != nil {
		return withCode(exitBadConnection, err)
	}
	for resp := range renewals {
		if err := r.print(renewalResult(resp)); err != nil {
			return err
		}
	}
	if r.ctx.Err() == nil && r.format == "simple" {
		_, err = fmt.Fprintf(r.stdout, "lease %016x expired or revoked.\n", r.lease())
	}
	return err
}

func renewalResult(l *clientv3.LeaseKeepAliveResponse) result {
	return leaseResult(l, &pb.LeaseKeepAliveResponse{Header: l.ResponseHeader, ID: int64(l.ID), TTL: l.TTL}, func(t *text) {
		t.linef("lease %016x keepalived with TTL(%d)", l.ID, l.TTL)
	})
}

func listLeases(r request) (result, error) {
	resp, err := r.Leases(r.ctx)
	var rows [][]any
	if err == nil && r.format == "table" {
		rows, err = leaseRows(r, resp.Leases)
	}
	if err != nil {
		return result{}, withCode(exitBadConnection, err)
	}
	m := &pb.LeaseLeasesResponse{Header: resp.ResponseHeader}
	for _, l := range resp.Leases {
		m.Leases = append(m.Leases, &pb.LeaseStatus{ID: int64(l.ID)})
	}
	return result{resp, m, func(t *text) {
		t.header(m.Header)
		t.linef("found %d leases", len(m.Leases))
		for _, l := range m.Leases {
			t.linef("%016x", l.ID)
			t.field("ID", t.leaseID(l.ID))
		}
		t.table("lease", "granted ttl", "remaining", "keys")
		t.rows = rows
	}}, nil
}

// maxLeaseRequests bounds the concurrent requests for leases.
const maxLeaseRequests = 32

// leaseRows asks for the details of each lease. They are empty if the user may not read its keys.
func leaseRows(r request, leases []clientv3.LeaseStatus) ([][]any, error) {
	rows := make([][]any, len(leases))
	asked, ctx := errgroup.WithContext(r.ctx)
	asked.SetLimit(maxLeaseRequests)
	for i, l := range leases {
		rows[i] = []any{fmt.Sprintf("%016x", l.ID), "", "", ""}
		asked.Go(func() error {
			d, err := r.TimeToLive(ctx, l.ID, clientv3.WithAttachedKeys())
			if err == nil {
				rows[i] = []any{rows[i][0], d.GrantedTTL, d.TTL, len(d.Keys)}
			} else if !errors.Is(err, rpctypes.ErrPermissionDenied) {
				return err
			}
			return nil
		})
	}
	return rows, asked.Wait()
}
