package main

import (
	"context"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"math"
	"os"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/proto/reserved"
	"github.com/coordd/coordd/proto/storeerr"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/human"
	"github.com/coordd/coordd/recipes/input"
)

// A start slot is one of a semaphore of package recipes. It has a lease, so that the slot of a crashed start expires.
// The process that takes a slot and the one that releases it share no data: the ids of lease and attempt come from
// the invocation id that systemd gives each start of a unit. So both steps can be repeated.

var startSlotCommand = command{
	Use:   "start-slot",
	Short: "Limit how many units start at the same time",
	Long: `start-slot limits how many units start at the same time on all machines that share the store. Use
it in a drop-in of the unit (50-start-slot.conf):
  ExecStartPre=+locksmithctl start-slot acquire NAME --limit 3 --ttl 2m
  ExecStartPost=+locksmithctl start-slot release
  ExecStopPost=+locksmithctl start-slot release
The slots belong to the semaphore NAME: 'coordctl semaphore status NAME' shows them, 'coordctl
semaphore limit NAME N' changes their number. A machine that crashes loses its slot after --ttl. To
restart units one after another and check each, use lock-restart@.service.`,
	Sub:   []command{withFlags(startSlotAcquireCommand), startSlotReleaseCommand},
	Group: ignoresGroup,
}

func startSlotAcquireCommand(f *pflag.FlagSet) command {
	var o recipes.SemaphoreOptions
	var ttl, wait time.Duration
	f.Int64Var(&o.Limit, "limit", 0, "how many units may start at once; raises the limit of an idle NAME, unless an operator has set it")
	f.DurationVar(&ttl, "ttl", 5*time.Minute, "how long an unreleased slot lasts; longer than a start")
	f.DurationVar(&wait, "wait", time.Hour, "longest wait for a slot")
	return command{
		Use:   "acquire NAME",
		Short: "Wait for a slot of NAME before the unit starts",
		Long: `acquire waits for a slot of NAME and takes it for this start of the unit, which systemd's
INVOCATION_ID identifies. The wait counts towards TimeoutStartSec=, unless the unit has Type=notify and
NotifyAccess=exec or all. Exit code 124: no slot within --wait.

The role reboots permits only the NAME starting. For another, run 'coordctl credentials grant USER --lock-prefix NAME/'.`,
		Example: `  locksmithctl start-slot acquire starting --limit 3 --ttl 2m`,
		Doing:   "acquiring a start slot",
		Args:    cobra.ExactArgs(1),
		Check: func(r request) error {
			switch {
			case ttl < time.Second || ttl/time.Second > recipes.MaxTTLSeconds:
				return fmt.Errorf("--ttl %v is not within 1s to %v", human.Duration(ttl), human.Duration(recipes.MaxTTLSeconds*time.Second))
			case o.Limit < 0 || o.Limit > recipes.MaxLimit:
				return fmt.Errorf("--limit %d is not within 1 to %d", o.Limit, recipes.MaxLimit)
			case wait <= 0:
				return fmt.Errorf("--wait %v must be above 0", human.Duration(wait))
			}
			return refuseDryRun(r)
		},
		Run: func(r request) error {
			hostname, _ := os.Hostname() // only for display: it may be empty
			o.Reason, o.Attempt = "start on "+hostname, os.Getenv("INVOCATION_ID")
			extendTimeout(wait)
			return r.startSlot(wait, func(ctx context.Context) error { return acquireStart(ctx, r.store, r.Args[0], ttl, o) })
		},
	}
}

var startSlotReleaseCommand = command{
	Use:   "release",
	Short: "Release the slot of this start, if it has one",
	Doing: "releasing a start slot",
	Args:  cobra.NoArgs,
	Check: refuseDryRun,
	Run: func(r request) error {
		return r.startSlot(r.client.Timeout, func(ctx context.Context) error {
			return releaseStart(ctx, r.store, os.Getenv("INVOCATION_ID"))
		})
	},
}

// startSlot connects, runs do within the limit, and adds the hint and the exit code to its error.
func (r request) startSlot(limit time.Duration, do func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(r.Ctx, limit)
	defer cancel()
	return r.connect(func(r request) error {
		err := do(ctx)
		text := fmt.Sprintf("Error %s: %v", r.Doing, err)
		switch {
		case errors.Is(err, context.DeadlineExceeded), errors.Is(err, context.Canceled):
			return &failure{text: text, code: exitNotAcquired}
		case errors.Is(err, recipes.ErrNoLimit):
			return &failure{text: text, hint: "Use --limit, or run: coordctl semaphore limit NAME N"}
		case storeerr.Is(err, rpctypes.ErrPermissionDenied):
			return &failure{text: text, hint: "The name " + reserved.StartSlotsName + " needs the role reboots. Another needs: coordctl credentials grant " + input.ShellWord(r.userName()) + " --lock-prefix NAME/"}
		}
		return err
	})
}

const invocationIDBytes = 16

func leaseOf(invocation string) (clientv3.LeaseID, error) {
	b, err := hex.DecodeString(invocation)
	if err != nil || len(b) != invocationIDBytes {
		return 0, fmt.Errorf("invocation id %q does not have 32 hexadecimal digits", invocation)
	}
	id := clientv3.LeaseID(binary.BigEndian.Uint64(b) & math.MaxInt64)
	if id == clientv3.NoLease {
		return 0, fmt.Errorf("invocation id %q cannot name a lease", invocation)
	}
	return id, nil
}

// acquireStart waits for a slot until ctx ends. o.Attempt is the invocation id. The slot lasts until
// releaseStart, or for ttl. After an error no slot is held.
func acquireStart(ctx context.Context, client *clientv3.Client, name string, ttl time.Duration, o recipes.SemaphoreOptions) error {
	id, err := leaseOf(o.Attempt)
	if err != nil {
		return err
	}
	lease := &pb.LeaseGrantRequest{ID: int64(id), TTL: int64(ttl / time.Second)}
	_, err = clientv3.RetryLeaseClient(client).LeaseGrant(ctx, lease)
	if err != nil && !storeerr.Is(err, rpctypes.ErrLeaseExist) { // of an earlier attempt for the same start
		if ctx.Err() != nil {
			err = ctx.Err() // the exit code depends on it, and gRPC's error does not wrap it
		}
		return fmt.Errorf("grant lease: %w", err)
	}
	session, err := recipes.ResumeSession(ctx, client, id, &recipes.SessionOptions{TTLSeconds: lease.TTL})
	if err != nil {
		return err
	}
	if _, err := recipes.NewSemaphore(session, name, &o).Acquire(ctx, 1); err != nil {
		return errors.Join(err, session.Close())
	}
	session.Detach()
	if _, err := client.KeepAliveOnce(ctx, id); err != nil { // the TTL counts from now, and not from the last renewal
		return errors.Join(fmt.Errorf("%s: renew: %w", name, err), releaseStart(context.WithoutCancel(ctx), client, o.Attempt))
	}
	return nil
}

// releaseStart releases the slot of an invocation, if there is one.
func releaseStart(ctx context.Context, client *clientv3.Client, invocation string) error {
	id, err := leaseOf(invocation)
	if err != nil {
		return err
	}
	for timeout := time.Second; ; timeout += time.Second { // each attempt goes to the next member
		attempt, cancel := context.WithTimeout(ctx, timeout)
		_, err := client.Revoke(attempt, id)
		cancel()
		switch {
		case err == nil, storeerr.Is(err, rpctypes.ErrLeaseNotFound):
			return nil
		case !errors.Is(err, context.DeadlineExceeded), ctx.Err() != nil:
			return fmt.Errorf("release: %w", err)
		}
	}
}
