package main

import (
	"context"

	"github.com/spf13/pflag"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/recipes"
)

// electTTLSeconds is how many seconds a crashed leader remains the leader.
const electTTLSeconds = 60

func electCommand(f *pflag.FlagSet) command {
	var options recipes.ElectionOptions
	listen := f.BoolP("listen", "l", false, "print each leader's key and proposal, until interrupted")
	f.BoolVar(&options.EtcdLayout, "etcd-layout", true, "take part in an election of etcdctl and etcd's library; false: of coordd's recipes")
	yield := f.Bool("yield", false, "resign on request, see coordctl locks ask")
	return command{
		use:   "elect <election-name> [proposal]",
		short: "Stand for election and lead until interrupted, or watch who leads",
		long: `Stand for election and lead until interrupted, or with --listen watch who leads. A leader prints its key and
proposal; a listener prints those of each leader. etcdctl and etcd's client library can take part in the election.
A leader that crashes is replaced after 60 s.

The elections of recipes.NewElection, coord.v1 and the Python and Node libraries are separate ones, even under the same
name: join them with --etcd-layout=false. You can then ask the leader to resign, with coordctl locks ask NAME --kind
election. It prints the request, and resigns if it has --yield.`,
		example: `  coordctl elect scheduler 10.0.0.7:9000
  coordctl elect --listen scheduler
  coordctl elect --etcd-layout=false --yield scheduler 10.0.0.7:9000`,
		longRunning: true,
		formats:     allFormats,
		args:        between(1, 2, "the name of an election, and may have a proposal"),
		run: func(r request) error {
			switch {
			case *yield && options.EtcdLayout:
				return badArguments("--yield needs --etcd-layout=false: nobody can ask a leader in etcd's layout to resign")
			case len(r.args) == 1 && !*listen:
				return badArguments("no proposal argument but -l not set")
			case len(r.args) == 2 && *listen:
				return badArguments("proposal given but -l is set")
			case *listen:
				return r.follow(func(r request) error { return observeLeaders(r, &options) })
			}
			return r.holding(electTTLSeconds, func(r request) error {
				defer r.untilInterrupted()()
				leadership, err := recipes.NewElection(r.owner, r.args[0], &options).Campaign(r.ctx, r.args[1])
				if err != nil {
					return interruptedOr(r.ctx, err)
				}
				if err := showHeld(r, leadership.Key()); err != nil {
					return err
				}
				return awaitEnd(r, leadership.Hold(), *yield)
			})
		},
	}
}

// observeLeaders prints each new leader. With several endpoints it uses a session, which leaves a member that is degraded.
func observeLeaders(r request, options *recipes.ElectionOptions) error {
	var last *mvccpb.KeyValue // a new session begins with the leader that is known already
	observe := func(ctx context.Context, s *recipes.Session) error {
		for state, err := range recipes.NewElection(s, r.args[0], options).Observe(ctx) {
			if err == nil && state.KV != nil && !proto.Equal(state.KV, last) {
				last = state.KV
				err = r.print(rangeResult(&pb.RangeResponse{Header: state.Header, Kvs: []*mvccpb.KeyValue{state.KV}}))
			}
			if err != nil {
				return err
			}
		}
		return nil
	}
	if len(r.endpoints) > 1 {
		if err := recipes.Run(r.ctx, r.Client, nil, observe); !coordv1.LacksSpace(err) {
			return err
		}
	}
	watching := recipes.AttachSession(r.ctx, r.Client, clientv3.NoLease)
	defer watching.Close()
	return observe(r.ctx, watching)
}
