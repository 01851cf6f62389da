package locks

import (
	"cmp"
	"context"

	"github.com/spf13/pflag"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/cmd/coordctl/internal/cli"
	"github.com/coordd/coordd/cmd/coordctl/internal/exit"
	"github.com/coordd/coordd/cmd/coordctl/internal/output"
	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/recipes"
)

// electTTLSeconds is the default of --ttl, as in etcdctl.
const electTTLSeconds = 60

func electCommand(f *pflag.FlagSet) cli.Command {
	listen := f.BoolP("listen", "l", false, "print each leader's key and proposal, until interrupted")
	etcdLayout := f.Bool("etcd-layout", true, "also take part in the election of etcdctl and etcd's library, and print its keys")
	ttlSeconds := f.Int64("ttl", electTTLSeconds, "seconds until a crashed leader is replaced")
	yield := f.Bool("yield", false, "resign on request, see coordctl locks ask")
	return cli.Command{
		Use:   "elect <election-name> [proposal]",
		Short: "Stand for election and lead until interrupted, or watch who leads",
		Long: `Stand for election and lead until interrupted, or with --listen watch who leads. A leader prints its key and
proposal; a listener prints those of each leader. A candidate waits through outages of the cluster. A leader that is cut
off exits with 1 just before another one can lead. It stops no other process.

coordctl and the Go, Python and Node libraries elect one leader for each name. etcdctl and etcd's client library have
their own election. coordctl and coordd's libraries win that one too, if the user may write the keys below NAME/.
A user who may write only those keys must give --etcd-layout, and then takes part only in etcd's election.

coordctl locks ask NAME --kind election asks the leader to resign. It prints the request, and resigns if it has --yield.`,
		Example: `  coordctl elect scheduler 10.0.0.7:9000
  coordctl elect --listen scheduler
  coordctl elect --ttl 10 --yield scheduler 10.0.0.7:9000`,
		LongRunning: true,
		Formats:     output.AllFormats,
		ListedBy:    "coordctl locks --kind election",
		Needs:       needsNameOrEtcdLayout,
		Args:        cli.Between(1, 2, "the name of an election, and may have a proposal").Naming(heldAs("election")),
		Check:       func(cli.Request) error { return checkTTL(*ttlSeconds) },
		Run: func(r cli.Request) error {
			switch {
			case len(r.Args) == 1 && !*listen:
				return exit.WithAdvice(exit.BadArguments("no proposal argument but -l not set"), // etcdctl's words
					"to campaign, add the value that the leader publishes; to see who leads, add --listen")
			case len(r.Args) == 2 && *listen:
				return exit.BadArguments("proposal given but -l is set")
			case *listen:
				return r.Follow(func(r cli.Request) error { return listenToElection(r, *etcdLayout) })
			}
			return lead(newRequest(r), *ttlSeconds, *etcdLayout, *yield)
		},
	}
}

// lead campaigns, and then leads until it is interrupted.
func lead(r request, ttlSeconds int64, etcdLayout, yield bool) error {
	defer r.UntilInterrupted()()
	var leadership *recipes.Leadership
	campaign := func(r request) (err error) {
		leadership, err = acquireInPermittedLayout(r.Request, r.Args[0], func(layout recipes.Layout) (*recipes.Leadership, error) {
			return recipes.NewElection(r.owner, r.Args[0], electionOptions(layout, etcdLayout)).Campaign(r.Ctx, r.Args[1])
		})
		return err
	}
	w := wait{ttlSeconds: ttlSeconds, timeout: noTimeout, until: campaign}
	return withEtcdctlCode(r.holdingAfter(w, func(r request) error {
		resource := "leadership of " + r.Args[0]
		if err := showHeld(r.Request, resource, cmp.Or(leadership.EtcdKey(), leadership.Key())); err != nil {
			return err
		}
		return awaitEnd(r, resource, leadership.Hold(), yield)
	}))
}

// electionOptions returns the options for a layout. With --etcd-layout=false, the election has no key below NAME/.
func electionOptions(layout recipes.Layout, etcdLayout bool) *recipes.ElectionOptions {
	if !etcdLayout {
		layout = recipes.LayoutOwn
	}
	return layout.Election()
}

// listenToElection prints each new leader, of the layouts that the user may read.
func listenToElection(r cli.Request, etcdLayout bool) error {
	fallbacks := []recipes.Layout{fallbackLayout(r)}
	if !r.Changed("etcd-layout") { // a listener holds nothing, so either layout will do
		fallbacks = append(fallbacks, recipes.LayoutEtcd)
	}

	_, err := recipes.InPermittedLayout(func(layout recipes.Layout) (struct{}, error) {
		return struct{}{}, observeLeaders(r, electionOptions(layout, etcdLayout))
	}, fallbacks...)
	return err
}

// observeLeaders prints each new leader. With several endpoints it uses a session, which leaves a member that is degraded.
func observeLeaders(r cli.Request, options *recipes.ElectionOptions) error {
	var last *mvccpb.KeyValue // a new session begins with the leader that is known already
	observe := func(ctx context.Context, s *recipes.Session) error {
		for state, err := range recipes.NewElection(s, r.Args[0], options).Observe(ctx) {
			if err == nil && state.KV != nil && !proto.Equal(state.KV, last) {
				last = state.KV
				err = r.Print(output.Range(&pb.RangeResponse{Header: state.Header, Kvs: []*mvccpb.KeyValue{state.KV}}))
			}
			if err != nil {
				return err
			}
		}
		return nil
	}
	if len(r.Addresses) > 1 {
		if err := recipes.Run(r.Ctx, r.Client, nil, observe); !coordv1.LacksSpace(err) {
			return err
		}
	}
	watching := recipes.AttachSession(r.Ctx, r.Client, clientv3.NoLease)
	defer watching.Close()
	return observe(r.Ctx, watching)
}
