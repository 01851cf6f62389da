package cluster

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/spf13/pflag"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/coordd/coordd/cmd/coordctl/internal/cli"
	"github.com/coordd/coordd/cmd/coordctl/internal/exit"
	"github.com/coordd/coordd/cmd/coordctl/internal/freshness"
	"github.com/coordd/coordd/cmd/coordctl/internal/output"
	"github.com/coordd/coordd/cmd/internal/diagnose"
	"github.com/coordd/coordd/proto/storeerr"
)

func endpointCommand(f *pflag.FlagSet) cli.Command {
	cluster := f.Bool("cluster", false, "ask all members of the cluster, not only those in --endpoints")
	return cli.Command{
		Use:   "endpoint",
		Short: "Show the health, status and data hash of members",
		Example: `  coordctl endpoint health --cluster
  coordctl endpoint status --cluster -w table`,
		Sub: []cli.Command{cli.WithFlags(func(f *pflag.FlagSet) cli.Command { return hashKVCommand(f, cluster) }), {
			Use:   "health",
			Short: "Check that each member can answer requests",
			Long: `Check that each member can serve a linearizable read, which needs a majority of the members, and that no alarm is active.
The exit code is 1 if any member is unhealthy. With --cluster, it is also 1 while a cluster that keeps its voters cannot lose
another machine, unless it has fewer than three.`,
			Example: `  coordctl endpoint health --cluster`,
			Formats: output.TableFormats,
			Run:     ForTargets(cluster, func(r cli.Request, targets []string) error { return showHealth(r, targets, *cluster) }),
		}, {
			Use:   "status",
			Short: "Show each member's version, size, role and progress",
			Long: `Show each member's version, size, role and progress. The table is for people; use json in scripts.

The version is that of etcd's API. A second table, and Coordd in json, show the release of coordd, the newest format of the
data that it knows, and the active format, which a release must know to open the member's store.

Simple output has these columns: endpoint, ID, version, storage version, size of the store, size in use, percentage not in
use, quota, is leader, is learner, Raft term, Raft index, applied index, errors, target version of a downgrade, downgrade
enabled.`,
			Example: `  coordctl endpoint status --cluster -w table`,
			Formats: output.TableFormats,
			Run:     ForTargets(cluster, func(r cli.Request, targets []string) error { return showStatus(r, targets, *cluster) }),
		}},
	}
}

// ForTargets returns the run of a command for single members: those in --endpoints, or with --cluster all.
func ForTargets(cluster *bool, run func(r cli.Request, targets []string) error) func(cli.Request) error {
	return func(r cli.Request) error {
		if !*cluster {
			return run(r, r.Addresses)
		}
		var targets []string
		err := r.Call(func(r cli.Request) error {
			resp, err := listMembers(r, true) // a serializable read works without a quorum
			if err != nil {
				return fmt.Errorf("list the members for --cluster: %w", err)
			}
			for _, m := range resp.Members {
				targets = append(targets, m.GetClientURLs()...)
			}
			r.NoteListed(targets)
			return nil
		})
		if err != nil {
			return err
		}
		if len(targets) == 0 {
			return errors.New("no member has announced a client address; name them with --endpoints")
		}
		return run(r, targets)
	}
}

// askEach calls ask for one endpoint after the other. If an endpoint fails, it reports on stderr that it could not get
// what, and continues with the next one.
func askEach(r cli.Request, targets []string, what string, ask func(r cli.Request, endpoint string) error) (failed error) {
	for _, endpoint := range targets {
		if err := r.AskOne(endpoint, func(r cli.Request) error { return ask(r, endpoint) }); err != nil {
			failed = r.ReportFailure(err, "Failed to get the %s of endpoint %s", what, endpoint)
		}
	}
	return failed
}

type endpointHealth struct {
	Endpoint string `json:"endpoint"`
	Health   bool   `json:"health"`
	Took     string `json:"took"`
	Error    string `json:"error,omitempty"`
	advice   string // for the reader of standard error
}

// showHealth asks all endpoints at once. Simple output has the unhealthy ones on stderr.
func showHealth(r cli.Request, targets []string, cluster bool) error {
	healths := make([]endpointHealth, len(targets))
	var asked sync.WaitGroup
	for i, endpoint := range targets {
		asked.Go(func() { healths[i] = checkHealth(r, endpoint) })
	}
	asked.Wait()
	err := r.Print(output.Result{JSON: healths, Text: func(t *output.Text) {
		t.Table("endpoint", "health", "took", "error")
		for _, e := range healths {
			if e.Health {
				t.Linef("%s is healthy: successfully committed proposal: took = %s", e.Endpoint, e.Took)
			}
			t.Row(e.Endpoint, e.Health, e.Took, e.Error)
			t.Quoted("Endpoint", e.Endpoint)
			t.Field("Health", e.Health)
			t.Field("Took", e.Took)
			t.Field("Error", e.Error)
			t.Gap()
		}
	}})
	unhealthy := slices.DeleteFunc(healths, func(e endpointHealth) bool { return e.Health })
	switch {
	case err != nil:
		return err
	case len(unhealthy) == 0 && cluster:
		return r.Call(checkRisk)
	case len(unhealthy) == 0:
		return nil
	}
	var advice []string
	for _, e := range unhealthy {
		if e.advice != "" {
			advice = append(advice, e.advice)
		}
		if r.Format == "simple" {
			r.Notef("%s is unhealthy: failed to commit proposal: %s", e.Endpoint, e.Error)
		}
	}
	return exit.WithAdvice(errors.New("unhealthy cluster"), strings.Join(advice, "; "))
}

// checkRisk fails if the cluster cannot lose another machine, although it has enough of them.
func checkRisk(r cli.Request) error {
	plan, err := AskPlan(r)
	if err != nil && !cli.IsUnreachable(err) {
		return nil // such as etcd, which has no plan
	}
	if why := plan.GetAtRisk(); why != "" {
		return exit.WithAdvice(errors.New("unhealthy cluster"), why+"; `coordctl member plan` shows the next step")
	}
	return err
}

// checkMemberErrors fails if a member of coordd says that it is not healthy, although it answers.
func checkMemberErrors(r cli.Request) error {
	status, err := pb.NewMaintenanceClient(r.ActiveConnection()).Status(r.Ctx, &pb.StatusRequest{})
	if err != nil && cli.IsUnreachable(err) { // etcd tells its status only to root
		return fmt.Errorf("get the status: %w", err)
	}
	if own := slices.DeleteFunc(status.GetErrors(), func(text string) bool { return !strings.HasPrefix(text, "coordd: ") }); len(own) > 0 {
		return errors.New(strings.Join(own, "; "))
	}
	return nil
}

// checkHealth checks one endpoint. It is safe for concurrent use.
func checkHealth(r cli.Request, endpoint string) endpointHealth {
	health := endpointHealth{Endpoint: endpoint}
	err := r.AskOne(endpoint, func(r cli.Request) error {
		start := time.Now()
		// Any key works. Even a denied read needs a quorum.
		_, err := r.Get(r.Ctx, "health")
		health.Took = time.Since(start).String()
		if r.LacksSecret(endpoint) && storeerr.Is(err, rpctypes.ErrUserEmpty) {
			_, err := diagnose.Get(r.Ctx, endpoint, "/health", nil) // it checks the quorum and the alarms, and needs no user
			return err
		}
		if err != nil && !storeerr.Is(err, rpctypes.ErrPermissionDenied) {
			return err
		}
		alarms, err := r.AlarmList(r.Ctx)
		if err != nil {
			return fmt.Errorf("list the alarms: %w", err)
		}
		if len(alarms.Alarms) > 0 {
			raised := "Active Alarm(s): "
			for _, alarm := range alarms.Alarms {
				raised += alarm.GetAlarm().String() + " "
			}
			return errors.New(raised)
		}
		return checkMemberErrors(r)
	})
	if err != nil {
		health.Error, health.advice = err.Error(), cli.Advise(r.ExplainRefusal(err))
	}
	health.Health = err == nil
	return health
}

func hashKVCommand(f *pflag.FlagSet, cluster *bool) cli.Command {
	rev := f.Int64("rev", 0, "last revision to hash; 0 means the current one")
	return cli.Command{
		Use:   "hashkv",
		Short: "Show a hash of each member's keys and their history",
		Long: `Show a hash of each member's keys and their history. If two members have different hashes at the same revision, after the
same compaction, their data differ.

This can take minutes for a large store and has no time limit unless you set --command-timeout.`,
		Example: `  coordctl endpoint hashkv --cluster --rev 1200`,
		Formats: output.TableFormats,
		Needs:   cli.NeedsRoot,
		Run:     ForTargets(cluster, func(r cli.Request, targets []string) error { return showHashes(r, targets, *rev) }),
	}
}

func showHashes(r cli.Request, targets []string, rev int64) error {
	type endpointHash struct {
		Endpoint string
		HashKV   *pb.HashKVResponse
	}
	var hashes []endpointHash
	failed := askEach(r, targets, "hash", func(r cli.Request, endpoint string) error {
		defer r.ShowElapsed("Hashing the keys of " + endpoint)()
		if err := r.BeginLong(); err != nil {
			return err
		}
		resp, _, err := freshness.AskLocal(r, func() (*pb.HashKVResponse, error) {
			resp, err := freshness.ConnectedMember(r).HashKV(r.Ctx, endpoint, rev)
			return (*pb.HashKVResponse)(resp), err
		})
		if err == nil {
			hashes = append(hashes, endpointHash{endpoint, resp})
		}
		return err
	})
	err := r.Print(output.Result{JSON: hashes, Text: func(t *output.Text) {
		t.Table("endpoint", "hash", "hash_revision")
		for _, e := range hashes {
			t.RowAndLine(e.Endpoint, e.HashKV.GetHash(), e.HashKV.GetHashRevision())
			t.Header(e.HashKV.GetHeader())
			t.Quoted("Endpoint", e.Endpoint)
			t.Field("Hash", e.HashKV.GetHash())
			t.Field("HashRevision", e.HashKV.GetHashRevision())
			t.Gap()
		}
	}})
	if err != nil {
		return err
	}
	return failed
}
