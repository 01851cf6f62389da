package kv

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/spf13/pflag"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/sync/errgroup"

	"github.com/coordd/coordd/cmd/coordctl/internal/cli"
	"github.com/coordd/coordd/cmd/coordctl/internal/exit"
	"github.com/coordd/coordd/cmd/coordctl/internal/output"
	"github.com/coordd/coordd/proto/storeerr"
	"github.com/coordd/coordd/recipes/input"
)

func leaseCommand() cli.Command {
	var ttlSeconds int64
	return cli.Command{
		Use:   "lease",
		Short: "Manage leases, which delete their keys when they expire",
		Long: `Manage leases, which delete their keys when they expire. Watchers see that as an ordinary DELETE.

Many keys can share a lease, but a key has at most one. To change the TTL of a key, attach it to a new lease.
The store raises a TTL that is below its minimum. Leases survive restarts and elections, which can delay an expiry by up to one TTL.`,
		Example: `  coordctl lease grant 60
  coordctl put --lease 694d7c1cbd2c8a0a /services/web/1 10.0.0.7:8080
  coordctl lease keep-alive 694d7c1cbd2c8a0a`,
		Needs: cli.NeedsKeysOf("the lease"),
		Sub: []cli.Command{cli.WithFlags(leaseTimeToLiveCommand), cli.WithFlags(leaseKeepAliveCommand), {
			Use:   "grant <ttl>",
			Short: "Create a lease that expires after ttl seconds unless renewed",
			Example: `  coordctl lease grant 60
  coordctl lease grant 5m`,
			Formats: output.AllFormats,
			Args:    cli.Exactly(1, "the time to live in seconds"),
			Check: func(r cli.Request) (err error) {
				if ttlSeconds, err = input.Signed(r.Args[0], input.Seconds); err != nil {
					return exit.BadArguments("bad TTL: %w", err)
				}
				return nil
			},
			Ask: func(r cli.Request) (output.Result, error) { return grant(r, ttlSeconds) },
		}, {
			Use:     "revoke <leaseID>",
			Short:   "Revoke a lease and delete its keys",
			Example: `  coordctl lease revoke 694d7c1cbd2c8a0a`,
			Args:    oneLease,
			Check:   checkLease,
			Ask: func(r cli.Request) (output.Result, error) {
				resp, err := r.Revoke(r.Ctx, leaseArg(r))
				if err != nil {
					err = fmt.Errorf("failed to revoke lease (%w)", err)
				}
				return output.Done((*pb.LeaseRevokeResponse)(resp), "lease %016x revoked", leaseArg(r)), err
			},
		}, {
			Use:   "list",
			Short: "List the active leases",
			Example: `  coordctl lease list
  coordctl lease list -w table              # with their times and the number of their keys`,
			Formats: output.AllFormats,
			Ask:     listLeases,
		}},
	}
}

var oneLease = cli.Exactly(1, "a lease ID").Naming(cli.Lease)

func checkLease(r cli.Request) error {
	_, err := parseLeaseID(r.Args[0])
	return err
}

// leaseArg returns the argument of a command with checkLease.
func leaseArg(r cli.Request) clientv3.LeaseID {
	id, _ := parseLeaseID(r.Args[0])
	return id
}

// parseLeaseID parses a lease ID in hexadecimal, as all outputs except JSON show it.
func parseLeaseID(s string) (clientv3.LeaseID, error) {
	id, err := strconv.ParseInt(s, 16, 64)
	if err != nil {
		return 0, exit.BadArguments("bad lease ID %q: it must be a hexadecimal number; `coordctl lease list` shows the IDs", s)
	}
	return clientv3.LeaseID(id), nil
}

// leaseMessage is a response about one lease.
type leaseMessage interface {
	output.Response
	GetID() int64
	GetTTL() int64
}

// leaseResult returns the result of a response about one lease. etcdctl's JSON is that of the client's type, resp.
func leaseResult(resp any, m leaseMessage, write func(*output.Text)) output.Result {
	return output.Result{JSON: resp, Message: m, Text: func(t *output.Text) {
		t.Header(m.GetHeader())
		t.Field("ID", t.LeaseID(m.GetID()))
		t.Field("TTL", m.GetTTL())
		write(t)
	}}
}

func grant(r cli.Request, ttlSeconds int64) (output.Result, error) {
	l, err := r.Grant(r.Ctx, ttlSeconds)
	if err != nil {
		return output.Result{}, fmt.Errorf("failed to grant lease (%w)", err)
	}
	return leaseResult(l, &pb.LeaseGrantResponse{Header: l.ResponseHeader, ID: int64(l.ID), TTL: l.TTL, Error: l.Error}, func(t *output.Text) {
		t.Linef("lease %016x granted with TTL(%ds)", l.ID, l.TTL)
		t.Table("lease", "ttl")
		t.Row(fmt.Sprintf("%016x", l.ID), l.TTL)
	}), nil
}

func leaseTimeToLiveCommand(f *pflag.FlagSet) cli.Command {
	keys := f.Bool("keys", false, "also show the keys attached to the lease")
	return cli.Command{
		Use:     "timetolive <leaseID>",
		Short:   "Show the remaining time of a lease",
		Example: `  coordctl lease timetolive --keys 694d7c1cbd2c8a0a`,
		Formats: output.AllFormats,
		Args:    oneLease,
		Check:   checkLease,
		Ask: func(r cli.Request) (output.Result, error) {
			var opts []clientv3.LeaseOption
			if *keys {
				opts = append(opts, clientv3.WithAttachedKeys())
			}
			l, err := r.TimeToLive(r.Ctx, leaseArg(r), opts...)
			if err != nil {
				return output.Result{}, exit.WithCode(exit.BadConnection, err)
			}
			m := &pb.LeaseTimeToLiveResponse{Header: l.ResponseHeader, ID: int64(l.ID), TTL: l.TTL, GrantedTTL: l.GrantedTTL, Keys: l.Keys}
			return leaseResult(l, m, func(t *output.Text) { writeTimeToLive(t, m, *keys) }), nil
		},
	}
}

func writeTimeToLive(t *output.Text, l *pb.LeaseTimeToLiveResponse, withKeys bool) {
	t.Field("GrantedTTL", l.GrantedTTL)
	var cells []string
	for _, key := range l.Keys {
		t.Quoted("Key", string(key))
		cells = append(cells, t.Cell(key))
	}
	id, state := fmt.Sprintf("%016x", l.ID), fmt.Sprintf("granted with TTL(%ds), remaining(%ds)", l.GrantedTTL, l.TTL)
	if withKeys {
		state += fmt.Sprintf(", attached keys(%s)", l.Keys)
		t.Table("lease", "granted ttl", "remaining", "keys")
		t.Row(id, l.GrantedTTL, l.TTL, strings.Join(cells, ", "))
	} else {
		t.Table("lease", "granted ttl", "remaining")
		t.Row(id, l.GrantedTTL, l.TTL)
	}
	if l.GrantedTTL == 0 && l.TTL == -1 {
		state = "already expired"
	}
	t.Linef("lease %s %s", id, state)
}

func leaseKeepAliveCommand(f *pflag.FlagSet) cli.Command {
	once := f.Bool("once", false, "renew the lease once and exit")
	return cli.Command{
		Use:   "keep-alive <leaseID>",
		Short: "Renew a lease until interrupted",
		Long:  "Renew a lease until you interrupt the command, or until the lease expires or is revoked. Interrupting does not revoke it.",
		Example: `  coordctl lease keep-alive 694d7c1cbd2c8a0a
  coordctl lease keep-alive --once 694d7c1cbd2c8a0a`,
		LongRunning: true,
		Formats:     output.MessageFormats,
		Args:        oneLease,
		Check:       checkLease,
		Run: func(r cli.Request) error {
			if !*once {
				return r.Follow(keepAlive)
			}
			return r.Call(func(r cli.Request) error {
				resp, err := r.KeepAliveOnce(r.Ctx, leaseArg(r))
				if err != nil {
					return exit.WithCode(exit.BadConnection, err)
				}
				return r.Print(renewalResult(resp))
			})
		},
	}
}

func keepAlive(r cli.Request) error {
	renewals, err := r.KeepAlive(r.Ctx, leaseArg(r))
	if err != nil {
		return exit.WithCode(exit.BadConnection, err)
	}
	for resp := range renewals {
		if err := r.Print(renewalResult(resp)); err != nil {
			return err
		}
	}
	if r.Ctx.Err() == nil && r.Format == "simple" {
		_, err = fmt.Fprintf(r.Stdout, "lease %016x expired or revoked.\n", leaseArg(r))
	}
	return err
}

func renewalResult(l *clientv3.LeaseKeepAliveResponse) output.Result {
	return leaseResult(l, &pb.LeaseKeepAliveResponse{Header: l.ResponseHeader, ID: int64(l.ID), TTL: l.TTL}, func(t *output.Text) {
		t.Linef("lease %016x keepalived with TTL(%d)", l.ID, l.TTL)
	})
}

func listLeases(r cli.Request) (output.Result, error) {
	resp, err := r.Leases(r.Ctx)
	var rows [][]any
	if err == nil && r.Format == "table" {
		rows, err = leaseRows(r, resp.Leases)
	}
	if err != nil {
		return output.Result{}, exit.WithCode(exit.BadConnection, err)
	}
	m := &pb.LeaseLeasesResponse{Header: resp.ResponseHeader}
	for _, l := range resp.Leases {
		m.Leases = append(m.Leases, &pb.LeaseStatus{ID: int64(l.ID)})
	}
	return output.Result{JSON: resp, Message: m, Text: func(t *output.Text) {
		t.Header(m.Header)
		t.Linef("found %d leases", len(m.Leases))
		for _, l := range m.Leases {
			t.Linef("%016x", l.ID)
			t.Field("ID", t.LeaseID(l.ID))
		}
		t.Table("lease", "granted ttl", "remaining", "keys")
		for _, row := range rows {
			t.Row(row...)
		}
	}}, nil
}

// maxLeaseRequests bounds the concurrent requests for leases.
const maxLeaseRequests = 32

// leaseRows asks for the details of each lease. They are empty if the user may not read its keys.
func leaseRows(r cli.Request, leases []clientv3.LeaseStatus) ([][]any, error) {
	rows := make([][]any, len(leases))
	asked, ctx := errgroup.WithContext(r.Ctx)
	asked.SetLimit(maxLeaseRequests)
	for i, l := range leases {
		rows[i] = []any{fmt.Sprintf("%016x", l.ID), "", "", ""}
		asked.Go(func() error {
			d, err := r.TimeToLive(ctx, l.ID, clientv3.WithAttachedKeys())
			if err == nil {
				rows[i] = []any{rows[i][0], d.GrantedTTL, d.TTL, len(d.Keys)}
			} else if !storeerr.Is(err, rpctypes.ErrPermissionDenied) {
				return err
			}
			return nil
		})
	}
	return rows, asked.Wait()
}
