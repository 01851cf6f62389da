package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/fatih/color"
	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/sync/errgroup"

	"github.com/coordd/coordd/e2e/internal/cluster"
	"github.com/coordd/coordd/e2e/internal/experiment"
	"github.com/coordd/coordd/e2e/internal/history"
	"github.com/coordd/coordd/e2e/internal/machines"
	"github.com/coordd/coordd/e2e/must"
	"github.com/coordd/coordd/locksmith/slots"
)

const (
	memberCount  = 3
	machineCount = 6
	waitSeconds  = 5 // until a silent voter is replaced
	canary       = "m1"
	lostMachine  = "m4" // does not come back from its reboot
	counterKey   = "demo/counter"
)

// demo is the running demonstration.
type demo struct {
	start       time.Time
	pause       bool   // wait for Enter while the rollout is stuck
	dir         string // for all files
	store       *cluster.Cluster
	spare, lost *cluster.Member // the machine that may get a vote, and the one that is killed
	machineLost chan struct{}   // closed when lostMachine has gone down
	client      *clientv3.Client
	writes      []history.Reply // acknowledged; owned by write
}

// run runs the whole demo and returns its result. When it returns, every process that it started has
// ended.
func (d *demo) run(t *experiment.T) []claim {
	d.store = must.Get(cluster.Start(t, cluster.Spec{Program: "bin/coordd", Size: memberCount, Dir: d.dir, Plain: true}))
	defer d.store.Kill()
	d.line(color.Reset, "cluster", "%d members of coordd are running", memberCount)
	d.client = must.Get(slots.NewClient(slots.ClientConfig{Endpoints: d.store.Endpoints()}))
	defer d.client.Close()
	counted := d.countUnderLock(t)

	fmt.Println()
	d.startSpare(t)
	group := must.Get(slots.NewGroup(d.client, slots.DefaultPrefix, slots.DefaultGroup))
	recorder := must.Get(history.Record(t, d.client, ""))
	defer recorder.Stop()
	d.line(color.Reset, "fleet", "%d machines, %d may be down; %s is the canary", machineCount, slots.DefaultMax, canary)
	d.line(color.Reset, "console", "%s/console/#/rollouts/", d.spare.ClientURL)
	tasks, working := errgroup.WithContext(t)
	working, done := context.WithCancel(working)
	defer done()
	spawn(working, tasks, d.write)
	var down [machineCount][]machines.Outage
	for i := range machineCount {
		spawn(working, tasks, func(t *experiment.T) { down[i] = d.runMachine(t, machineID(i)) })
	}
	shown, showing := errgroup.WithContext(working)
	killLeader := sync.OnceFunc(func() { spawn(showing, shown, d.replaceLeader) })
	spawn(showing, shown, func(t *experiment.T) { d.follow(t, group.HoldersPrefix(), killLeader) })
	var rolledOut claim
	spawn(showing, shown, func(t *experiment.T) { rolledOut = d.rollOut(t, group) })
	tasks.Go(func() error {
		defer done()
		return shown.Wait()
	})
	t.Check(tasks.Wait())
	members := must.Get(d.client.MemberList(t))
	last := must.Get(d.client.Put(t, "demo/end", ""))
	events := must.Get(recorder.Until(last.Header.Revision))
	claims := append([]claim{counted}, checkRun(events, d.writes, group.HoldersPrefix(), down)...)
	return append(claims, checkCanary(down), rolledOut, checkVoters(members.Members, d.lost.Name, d.spare.Name))
}

// spawn runs an experiment as a task of a group.
func spawn(ctx context.Context, tasks *errgroup.Group, do func(*experiment.T)) {
	tasks.Go(func() error { return experiment.Run(ctx, do) })
}

// write counts up until t ends. It never repeats a failed write, which may be in the store or not.
func (d *demo) write(t *experiment.T) {
	last := time.Now()
	for n := 1; t.Err() == nil; n++ {
		value, begin := strconv.Itoa(n), time.Since(d.start)
		attempt, cancel := context.WithTimeout(t, time.Second)
		resp, err := d.client.Put(attempt, counterKey, value)
		cancel()
		if err == nil {
			d.writes = append(d.writes, history.Reply{
				Call: begin, Return: time.Since(d.start), Revision: resp.Header.Revision, Put: map[string]string{counterKey: value},
			})
			if gap := time.Since(last); gap > 400*time.Millisecond {
				d.line(color.FgMagenta, "writer", "acknowledged again, after %.1fs", gap.Seconds())
			}
			last = time.Now()
		}
		time.Sleep(10 * time.Millisecond)
	}
}

// follow shows what the machines do until all have rebooted. It calls goesDown for each reboot.
func (d *demo) follow(t *experiment.T, holders string, goesDown func()) {
	down, back := map[string]bool{}, 0
	for resp := range d.client.Watch(t, holders, clientv3.WithPrefix(), clientv3.WithRev(1)) {
		for _, e := range resp.Events {
			id := string(e.Kv.Key[len(holders):])
			if e.Type == clientv3.EventTypeDelete {
				d.line(color.FgCyan, id, "has no slot any more")
				if down[id] {
					back++
				}
				continue
			}
			r := must.Get(slots.DecodeHolder(e.Kv))
			d.line(color.FgCyan, id, "%s, under boot ID %s", r.Phase, r.BootID)
			if r.Phase == slots.Rebooting {
				goesDown()
				down[id] = true
			}
		}
		if back == machineCount {
			return
		}
	}
	t.Check(errors.Join(errors.New("the watch of the machines ended"), context.Cause(t)))
}

func machineID(i int) string { return fmt.Sprintf("m%d", i+1) }

// claim is something that must be true, with the evidence against it.
type claim struct {
	what  string
	wrong []string
}

// checkRun checks the history of the store, and when each machine was down.
func checkRun(events []history.Event, writes []history.Reply, holders string, down [machineCount][]machines.Outage) []claim {
	written := claim{fmt.Sprintf("%d acknowledged writes are there, in order", len(writes)), history.Serial(events, writes)}
	if len(writes) == 0 {
		written.wrong = []string{"no write was acknowledged"}
	}
	rules := machines.Rules{Group: slots.DefaultGroup, MaxDown: slots.DefaultMax, GivenUp: []string{lostMachine}}
	rebooted := claim{
		fmt.Sprintf("%d machines rebooted once; apart from %s, each with a slot, and %d at a time", machineCount, lostMachine, slots.DefaultMax),
		rules.Check(slices.Concat(down[:]...), events),
	}
	for i, reboots := range down {
		if len(reboots) != 1 {
			rebooted.wrong = append(rebooted.wrong, fmt.Sprintf("%s rebooted %d times", machineID(i), len(reboots)))
		}
	}
	held := map[string]bool{}
	for _, e := range events {
		if id, isHolder := strings.CutPrefix(e.Key, holders); isHolder {
			held[id] = !e.Deleted
		}
	}
	free := claim{what: "all slots are free at the end"}
	for id, isHeld := range held {
		if isHeld {
			free.wrong = append(free.wrong, id+" still has a slot")
		}
	}
	return []claim{{fmt.Sprintf("%d changes, no revision is missing", len(events)), history.Complete(events)}, rebooted, free, written}
}
