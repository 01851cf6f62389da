package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/spf13/pflag"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/cmd/internal/diagnose"
)

func endpointCommand(f *pflag.FlagSet) command {
	cluster := f.Bool("cluster", false, "ask all members of the cluster, not only those in --endpoints")
	return command{
		use:   "endpoint",
		short: "Show the health, status and data hash of members",
		example: `  coordctl endpoint health --cluster
  coordctl endpoint status --cluster -w table`,
		sub: []command{withFlags(func(f *pflag.FlagSet) command { return hashKVCommand(f, cluster) }), {
			use:   "health",
			short: "Check that each member can answer requests",
			long: `Check that each member can serve a linearizable read, which needs a majority of the members, and that no alarm is active.
The exit code is 1 if any member is unhealthy. With --cluster, it is also 1 while a cluster that keeps its voters cannot lose
another machine, unless it has fewer than three.`,
			example: `  coordctl endpoint health --cluster`,
			formats: tableFormats,
			run:     forTargets(cluster, func(r request, targets []string) error { return showHealth(r, targets, *cluster) }),
		}, {
			use:   "status",
			short: "Show each member's version, size, role and progress",
			long: `Show each member's version, size, role and progress. The table is for people; use json in scripts.

The version is that of etcd's API. A second table, and Coordd in json, show the release of coordd, the newest format of the
data that it knows, and the active format, which a release must know to open the member's store.

Simple output has these columns: endpoint, ID, version, storage version, size of the store, size in use, percentage not in
use, quota, is leader, is learner, Raft term, Raft index, applied index, errors, target version of a downgrade, downgrade
enabled.`,
			example: `  coordctl endpoint status --cluster -w table`,
			formats: tableFormats,
			run:     forTargets(cluster, func(r request, targets []string) error { return showStatus(r, targets, *cluster) }),
		}},
	}
}

// forTargets returns the run of a command for single members: those in --endpoints, or with --cluster all.
func forTargets(cluster *bool, run func(r request, targets []string) error) func(request) error {
	return func(r request) error {
		if !*cluster {
			return run(r, r.endpoints)
		}
		var targets []string
		err := r.call(func(r request) error {
			resp, err := listMembers(r, true) // a serializable read works without a quorum
			if err != nil {
				return fmt.Errorf("list the members for --cluster: %w", err)
			}
			for _, m := range resp.Members {
				targets = append(targets, m.GetClientURLs()...)
			}
			r.noteListed(targets)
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
func (r request) askEach(targets []string, what string, ask func(r request, endpoint string) error) (failed error) {
	for _, endpoint := range targets {
		if err := r.askOne(endpoint, func(r request) error { return ask(r, endpoint) }); err != nil {
			failed = r.reportFailure(err, "Failed to get the %s of endpoint %s", what, endpoint)
		}
	}
	return failed
}

// reportFailure writes what has failed, the error and its advice. It returns errReported.
func (r request) reportFailure(err error, format string, args ...any) error {
	r.notef("%s (%v)", fmt.Sprintf(format, args...), err)
	if advice := advise(r.explainRefusal(err)); advice != "" {
		r.notef("Hint: %s", advice)
	}
	return errReported
}

// askOne calls ask with a client for one endpoint, within the command timeout.
func (r request) askOne(endpoint string, ask func(request) error) error {
	if r.lacksSecret(endpoint) {
		r.session = r.anonymous(endpoint)
	}
	return r.connect([]string{endpoint}, func(r request) error {
		if !r.changed("command-timeout") {
			defer r.untilRefused(diagnose.RestartGrace, endpoint)()
		}
		err := r.timed(func(r request) error { return clientv3.ContextError(r.ctx, ask(r)) })
		if refused, ok := errors.AsType[*diagnose.RefusedError](context.Cause(r.ctx)); ok && err != nil {
			return refused
		}
		if r.lacksSecret(endpoint) && errors.Is(err, rpctypes.ErrUserEmpty) {
			return &advisedError{err, anonymousAdvice}
		}
		if cfg, _ := r.shared(); err != nil && unreachable(err) { // the client uses the same configuration
			if missing := r.diagnoseSecret(r.ctx, endpoint); missing != nil {
				return missing
			}
			if why := diagnose.Probe(r.ctx, endpoint, cfg.TLS); why != nil {
				return &advisedError{err, fmt.Sprintf("%s: %v", endpoint, why)}
			}
		}
		return err
	})
}

type endpointHealth struct {
	Endpoint string `json:"endpoint"`
	Health   bool   `json:"health"`
	Took     string `json:"took"`
	Error    string `json:"error,omitempty"`
	advice   string // for the reader of standard error
}

// showHealth asks all endpoints at once. Simple output has the unhealthy ones on stderr.
func showHealth(r request, targets []string, cluster bool) error {
	healths := make([]endpointHealth, len(targets))
	var asked sync.WaitGroup
	for i, endpoint := range targets {
		asked.Go(func() { healths[i] = checkHealth(r, endpoint) })
	}
	asked.Wait()
	err := r.print(result{json: healths, text: func(t *text) {
		t.table("endpoint", "health", "took", "error")
		for _, e := range healths {
			if e.Health {
				t.linef("%s is healthy: successfully committed proposal: took = %s", e.Endpoint, e.Took)
			}
			t.row(e.Endpoint, e.Health, e.Took, e.Error)
			t.quoted("Endpoint", e.Endpoint)
			t.field("Health", e.Health)
			t.field("Took", e.Took)
			t.field("Error", e.Error)
			t.gap()
		}
	}})
	unhealthy := slices.DeleteFunc(healths, func(e endpointHealth) bool { return e.Health })
	switch {
	case err != nil:
		return err
	case len(unhealthy) == 0 && cluster:
		return r.call(checkRisk)
	case len(unhealthy) == 0:
		return nil
	}
	var advice []string
	for _, e := range unhealthy {
		if e.advice != "" {
			advice = append(advice, e.advice)
		}
		if r.format == "simple" {
			r.notef("%s is unhealthy: failed to commit proposal: %s", e.Endpoint, e.Error)
		}
	}
	return &advisedError{errors.New("unhealthy cluster"), strings.Join(advice, "; ")}
}

// checkRisk fails if the cluster cannot lose another machine, although it has enough of them.
func checkRisk(r request) error {
	plan, err := askPlan(r)
	if err != nil && !unreachable(err) {
		return nil // such as etcd, which has no plan
	}
	if why := plan.GetAtRisk(); why != "" {
		return &advisedError{errors.New("unhealthy cluster"), why + "; `coordctl member plan` shows the next step"}
	}
	return err
}

// checkMemberErrors fails if a member of coordd says that it is not healthy, although it answers.
func checkMemberErrors(r request) error {
	status, err := pb.NewMaintenanceClient(r.ActiveConnection()).Status(r.ctx, &pb.StatusRequest{})
	if err != nil && unreachable(err) { // etcd tells its status only to root
		return fmt.Errorf("get the status: %w", err)
	}
	if own := slices.DeleteFunc(status.GetErrors(), func(text string) bool { return !strings.HasPrefix(text, "coordd: ") }); len(own) > 0 {
		return errors.New(strings.Join(own, "; "))
	}
	return nil
}

// checkHealth checks one endpoint. It is safe for concurrent use.
func checkHealth(r request, endpoint string) endpointHealth {
	health := endpointHealth{Endpoint: endpoint}
	err := r.askOne(endpoint, func(r request) error {
		start := time.Now()
		// Any key works. Even a denied read needs a quorum.
		_, err := r.Get(r.ctx, "health")
		health.Took = time.Since(start).String()
		if r.lacksSecret(endpoint) && errors.Is(err, rpctypes.ErrUserEmpty) {
			_, err := diagnose.Get(r.ctx, endpoint, "/health", nil) // it checks the quorum and the alarms, and needs no user
			return err
		}
		if err != nil && !errors.Is(err, rpctypes.ErrPermissionDenied) {
			return err
		}
		alarms, err := r.AlarmList(r.ctx)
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
		health.Error, health.advice = err.Error(), advise(r.explainRefusal(err))
	}
	health.Health = err == nil
	return health
}

func hashKVCommand(f *pflag.FlagSet, cluster *bool) command {
	rev := f.Int64("rev", 0, "last revision to hash; 0 means the current one")
	return command{
		use:   "hashkv",
		short: "Show a hash of each member's keys and their history",
		long: `Show a hash of each member's keys and their history. If two members have different hashes at the same revision, after the
same compaction, their data differ.

This can take minutes for a large store and has no time limit unless you set --command-timeout.`,
		example: `  coordctl endpoint hashkv --cluster --rev 1200`,
		formats: tableFormats,
		run:     forTargets(cluster, func(r request, targets []string) error { return showHashes(r, targets, *rev) }),
	}
}

func showHashes(r request, targets []string, rev int64) error {
	type endpointHash struct {
		Endpoint string
		HashKV   *pb.HashKVResponse
	}
	var hashes []endpointHash
	failed := r.askEach(targets, "hash", func(r request, endpoint string) error {
		defer r.showElapsed("Hashing the keys of " + endpoint)()
		if err := r.beginLong(); err != nil {
			return err
		}
		resp, _, err := askLocal(r, func() (*pb.HashKVResponse, error) {
			resp, err := r.connectedMember().HashKV(r.ctx, endpoint, rev)
			return (*pb.HashKVResponse)(resp), err
		})
		if err == nil {
			hashes = append(hashes, endpointHash{endpoint, resp})
		}
		return err
	})
	err := r.print(result{json: hashes, text: func(t *text) {
		t.table("endpoint", "hash", "hash_revision")
		for _, e := range hashes {
			t.rowAndLine(e.Endpoint, e.HashKV.GetHash(), e.HashKV.GetHashRevision())
			t.header(e.HashKV.GetHeader())
			t.quoted("Endpoint", e.Endpoint)
			t.field("Hash", e.HashKV.GetHash())
			t.field("HashRevision", e.HashKV.GetHashRevision())
			t.gap()
		}
	}})
	if err != nil {
		return err
	}
	return failed
}
