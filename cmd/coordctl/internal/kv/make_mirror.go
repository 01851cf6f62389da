package kv

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/spf13/pflag"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/mirror"

	"github.com/coordd/coordd/cmd/coordctl/internal/cli"
	"github.com/coordd/coordd/cmd/coordctl/internal/exit"
	"github.com/coordd/coordd/cmd/coordctl/internal/output"
	"github.com/coordd/coordd/proto/storeerr"
	"github.com/coordd/coordd/recipes/human"
	"github.com/coordd/coordd/recipes/retry"
)

const mirrorReportInterval = 30 * time.Second

// mirrorer writes the keys of one cluster to another.
type mirrorer struct {
	prefix, destPrefix string
	rev                int64
	maxTxnOps          uint
	to                 *clientv3.Client
	written            atomic.Int64 // keys put or deleted
}

// MakeMirrorCommand defines coordctl make-mirror.
func MakeMirrorCommand(f *pflag.FlagSet) cli.Command {
	c := new(mirrorer)
	f.StringVar(&c.prefix, "prefix", "", "copy only keys with this prefix")
	f.Int64Var(&c.rev, "rev", 0, "copy only changes since this revision, not the existing keys")
	f.UintVar(&c.maxTxnOps, "max-txn-ops", 128, "maximum number of operations in a transaction of the destination")
	f.StringVar(&c.destPrefix, "dest-prefix", "", "prefix in the destination that replaces --prefix")
	noDestPrefix := f.Bool("no-dest-prefix", false, "remove --prefix from the keys in the destination")
	destination := cli.BindDestination(f)
	return cli.Command{
		Use:   "make-mirror [destination]",
		Short: "Copy keys to another cluster, and keep the copy up to date",
		Long: fmt.Sprintf(`Copy keys to another cluster, then copy every change until interrupted. A transaction stays one transaction in the
destination, unless it has more operations than --max-txn-ops. Leases are not copied. The command fails when the source
is restored from a backup.

Every %v the command prints how many keys it has written or deleted so far.`, human.Duration(mirrorReportInterval)),
		Example: `  coordctl --endpoints 10.0.0.1:2379 make-mirror --prefix /config/ --dest-credentials mirror 10.9.0.1:2379
  coordctl make-mirror --prefix /a/ --dest-prefix /b/ --rev 1200 --dest-credentials mirror 10.9.0.1:2379`,
		LongRunning: true,
		Formats:     output.AllFormats,
		Needs:       cli.NeedsKeysOf("the command"),
		Args:        cli.Between(0, 1, "one destination"),
		Run: func(r cli.Request) error {
			switch {
			case len(r.Args) == 0 && destination.Folder == "":
				return exit.BadArguments("make-mirror needs one destination, or --dest-credentials")
			case *noDestPrefix && c.destPrefix != "":
				return exit.BadArguments("`--dest-prefix` and `--no-dest-prefix` cannot be set at the same time, choose one")
			case c.maxTxnOps == 0:
				return exit.BadArguments("--max-txn-ops must be at least 1")
			case !*noDestPrefix:
				c.destPrefix = cmp.Or(c.destPrefix, c.prefix)
			}
			r.PrepareDestination(destination, r.Args)
			return r.Connect(func(r cli.Request) error { return c.run(r, destination) })
		},
	}
}

// run copies until the user interrupts it.
func (c *mirrorer) run(r cli.Request, destination *cli.Session) (err error) {
	cfg, err := destination.Config()
	if err != nil {
		return err
	}
	if c.to, err = destination.NewClientWith(cfg, cfg.Endpoints...); err != nil {
		return err
	}
	defer c.to.Close()
	defer r.UntilInterrupted()()
	go c.report(r)
	if err := c.copy(r); r.Ctx.Err() == nil {
		return err
	}
	return nil
}

// report prints the number of keys written at regular intervals until the context ends.
func (c *mirrorer) report(r cli.Request) {
	for reports := time.Tick(mirrorReportInterval); ; {
		select {
		case <-r.Ctx.Done():
			return
		case <-reports:
			fmt.Fprintln(r.Stdout, c.written.Load())
		}
	}
}

// copy copies the keys and then their changes. It leaves a member that has no leader, which would hide the changes.
func (c *mirrorer) copy(r cli.Request) (err error) {
	firstKey := cmp.Or(c.prefix, cli.OpenEnd)
	guard := guardAgainstRestore(r, firstKey)
	defer guard.stop(nil)

	copied := c.rev - 1
	if c.rev <= 1 {
		if copied, err = c.copyKeys(r); err != nil {
			return err
		}
	}

	watching := clientv3.WithRequireLeader(guard.ctx)
	go requestProgress(watching, r.Watcher)
	for {
		reason := errors.New("the watch has ended")
		for changes := range mirror.NewSyncer(r.Client, c.prefix, copied).SyncUpdates(watching) {
			guard.saw(changes.Header.GetRevision())
			guard.checkCompacted(r, firstKey, changes.CompactRevision)
			if err := changes.Err(); err != nil {
				reason = err
				break
			}
			if err := c.apply(r.Ctx, changes.Events); err != nil {
				return fmt.Errorf("%w; to continue, run the command again with --rev %d", err, changes.Events[0].Kv.GetModRevision())
			}
			if n := len(changes.Events); n > 0 {
				copied = changes.Events[n-1].Kv.GetModRevision()
			} else if changes.IsProgressNotify() {
				copied = max(copied, changes.Header.GetRevision())
			}
		}
		if guard.isRestored() {
			return exit.WithAdvice(errRestored, "the destination may have keys that the source has lost; delete the copy, and run the command again without --rev")
		}
		if !storeerr.Is(reason, rpctypes.ErrNoLeader) || !retry.Sleep(r.Ctx, cli.OutagePause) {
			return fmt.Errorf("watch the keys to copy: %w", reason)
		}
		r.SayWhyWaiting(fmt.Sprintf("the copy ends at revision %d and may be out of date, because %s", copied, cli.NoLeaderAdvice))
	}
}

// copyKeys copies the keys of the current revision, and returns it.
func (c *mirrorer) copyKeys(r cli.Request) (revision int64, err error) {
	now, err := r.Get(r.Ctx, cmp.Or(c.prefix, cli.OpenEnd), clientv3.WithCountOnly())
	if err != nil {
		return 0, fmt.Errorf("read the keys to copy: %w", err)
	}
	revision = now.Header.GetRevision()
	answers, failed := mirror.NewSyncer(r.Client, c.prefix, revision).SyncBase(r.Ctx)
	for answer := range answers {
		if err := c.putAll(r.Ctx, answer.Kvs); err != nil {
			return 0, err
		}
	}
	if err := <-failed; err != nil {
		return 0, fmt.Errorf("read the keys to copy: %w", err)
	}
	return revision, nil
}

// mirrorBytes limits the size of a transaction in the first copy: servers limit requests, to 1.5 MiB by default.
const mirrorBytes = 512 << 10

// putAll puts the keys in as few transactions as possible.
func (c *mirrorer) putAll(ctx context.Context, kvs []*mvccpb.KeyValue) error {
	var ops []clientv3.Op
	bytes := 0
	for _, kv := range kvs {
		size := len(kv.GetKey()) + len(kv.GetValue())
		bytes += size
		if bytes > mirrorBytes {
			if err := c.commit(ctx, ops); err != nil {
				return err
			}
			ops, bytes = nil, size
		}
		ops = append(ops, clientv3.OpPut(c.key(kv), string(kv.GetValue())))
	}
	return c.commit(ctx, ops)
}

// apply writes the changes of each revision in one transaction, so that readers of the destination never see half of
// one.
func (c *mirrorer) apply(ctx context.Context, events []*clientv3.Event) error {
	var ops []clientv3.Op
	for i, event := range events {
		if i > 0 && event.Kv.GetModRevision() != events[i-1].Kv.GetModRevision() {
			if err := c.commit(ctx, ops); err != nil {
				return err
			}
			ops = nil
		}
		if event.Type == mvccpb.Event_DELETE {
			ops = append(ops, clientv3.OpDelete(c.key(event.Kv)))
		} else {
			ops = append(ops, clientv3.OpPut(c.key(event.Kv), string(event.Kv.GetValue())))
		}
	}
	return c.commit(ctx, ops)
}

// commit writes ops, in several transactions if there are more than --max-txn-ops.
func (c *mirrorer) commit(ctx context.Context, ops []clientv3.Op) error {
	for part := range slices.Chunk(ops, int(min(c.maxTxnOps, math.MaxInt32))) {
		if err := c.send(ctx, part); err != nil {
			return fmt.Errorf("write to the destination: %w", err)
		}
		c.written.Add(int64(len(part)))
	}
	return nil
}

// send commits one transaction. It does not repeat one in doubt, whose first copy could arrive late and undo a newer change.
func (c *mirrorer) send(ctx context.Context, ops []clientv3.Op) error {
	for {
		_, err := c.to.Txn(clientv3.WithRequireLeader(ctx)).Then(ops...).Commit()
		if !storeerr.IsTransient(err) || storeerr.MayHaveApplied(err) || !retry.Sleep(ctx, cli.OutagePause) {
			return err
		}
	}
}

func (c *mirrorer) key(kv *mvccpb.KeyValue) string {
	return c.destPrefix + strings.TrimPrefix(string(kv.GetKey()), c.prefix)
}
