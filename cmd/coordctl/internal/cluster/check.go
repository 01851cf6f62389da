package cluster

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"math"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/spf13/pflag"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/cmd/coordctl/internal/cli"
	"github.com/coordd/coordd/cmd/coordctl/internal/exit"
	"github.com/coordd/coordd/cmd/coordctl/internal/output"
	"github.com/coordd/coordd/cmd/internal/diagnose"
	"github.com/coordd/coordd/recipes/human"
	"github.com/coordd/coordd/recipes/input"
)

// CheckCommand returns coordctl check. data is its subcommand for the files of a stopped member.
func CheckCommand(data cli.Command) cli.Command {
	return cli.Command{
		Use:   "check",
		Short: "Test the performance of a cluster, or check the data of a member for damage",
		Example: `  coordctl check perf --load m
  coordctl check datascale --load s --auto-compact --auto-defrag
  coordctl check data --data-dir /var/lib/coordd`,
		Sub: []cli.Command{cli.WithFlags(checkPerfCommand), cli.WithFlags(checkDatascaleCommand), data},
	}
}

// loadNames maps the long names of the loads to the short ones.
var loadNames = map[string]string{"small": "s", "medium": "m", "large": "l", "xLarge": "xl"}

// loadSizes are the loads of etcdctl: perf puts at a rate for a minute, and datascale a number of keys.
var loadSizes = map[string]struct{ clients, perSecond, keys int }{
	"s": {50, 150, 10_000}, "m": {200, 1000, 100_000}, "l": {500, 8000, 1_000_000}, "xl": {1000, 15_000, 3_000_000},
}

// The shapes of etcdctl's loads, and what its check perf requires.
const (
	datascaleKeyBytes   = 512
	datascaleValueBytes = 512

	perfSeconds    = 60
	perfKeyBytes   = 256
	perfValueBytes = 1024

	minThroughput = 0.9 // fraction of the rate
	maxLatency    = 500 * time.Millisecond
	maxStddev     = 100 * time.Millisecond
)

// load is a number of puts by several clients at once, with random keys below a prefix.
type load struct {
	puts                    int
	clients                 []*clientv3.Client // each has its own connection
	perSecond               int                // rate of the puts; 0: as fast as the clients can
	keyBytes, valueBytes    int
	prefix                  string
	autoCompact, autoDefrag bool
}

// withLoad adds the flags of a load, and returns the run of a check with it. rated says whether the load has a rate.
func withLoad(f *pflag.FlagSet, prefix string, rated bool, check func(cli.Request, *load) error) func(cli.Request) error {
	l := new(load)
	name := f.String("load", "s", "size of the load: s(mall), m(edium), l(arge) or xl (xLarge)")
	f.StringVar(&l.prefix, "prefix", prefix, "prefix of the keys to write; no such keys may exist")
	f.BoolVar(&l.autoCompact, "auto-compact", false, "afterwards compact the history of the whole store")
	f.BoolVar(&l.autoDefrag, "auto-defrag", false, "afterwards defragment the endpoints")
	cli.SetChoices(f, "load", "small", "medium", "large", "xLarge")
	return func(r cli.Request) (err error) {
		size, ok := loadSizes[cmp.Or(loadNames[*name], *name)]
		if !ok {
			return exit.WithCode(exit.BadFeature, fmt.Errorf("unknown load option %s; use s, m, l or xl", *name))
		}
		l.puts, l.keyBytes, l.valueBytes = size.keys, datascaleKeyBytes, datascaleValueBytes
		if rated {
			l.puts, l.perSecond, l.keyBytes, l.valueBytes = perfSeconds*size.perSecond, size.perSecond, perfKeyBytes, perfValueBytes
		}
		defer r.UntilInterrupted()()
		for range size.clients {
			if r.Client, err = r.NewClient(r.Addresses...); err != nil {
				return err
			}
			defer r.Close()
			l.clients = append(l.clients, r.Client)
		}
		if err := r.Timed(l.checkUnused); err != nil {
			return err
		}
		return check(r, l)
	}
}

// needsLoad is for a command with the flags of withLoad.
func needsLoad(r cli.Request) string {
	value := func(flag string) string { return r.Cmd.Flag(flag).Value.String() }
	if value("auto-compact") == "true" || value("auto-defrag") == "true" {
		return cli.NeedsRoot(r)
	}
	return r.KeyAdvice(value("prefix"), cli.Write)
}

// checkUnused fails if the prefix already has keys.
func (l *load) checkUnused(r cli.Request) error {
	resp, err := r.Get(r.Ctx, l.prefix, clientv3.WithPrefix(), clientv3.WithLimit(1))
	if err == nil && len(resp.Kvs) > 0 {
		err = exit.WithCode(exit.InvalidInput, fmt.Errorf("prefix %q has keys. Delete with 'coordctl del --prefix %s' first", l.prefix, input.ShellWord(l.prefix)))
	}
	return err
}

// clean deletes the load's keys, then compacts and defragments if the flags say so. It also works after an interruption,
// until the user interrupts it again: each step can take minutes after a large check.
func (l *load) clean(r cli.Request) error {
	r.Ctx = context.WithoutCancel(r.Ctx)
	defer r.UntilInterrupted()()
	defer r.UntilRefused(diagnose.RestartGrace, r.Addresses...)() // the check may end because the server did
	stop := r.ShowElapsed("Deleting the keys of the check")
	deleted, err := r.Delete(r.Ctx, l.prefix, clientv3.WithPrefix())
	stop()
	if refused, ok := errors.AsType[*diagnose.RefusedError](context.Cause(r.Ctx)); ok {
		err = refused
	}
	if err != nil {
		return fmt.Errorf("delete the keys of the check: %w", err)
	}
	if l.autoCompact {
		rev := deleted.Header.GetRevision()
		fmt.Fprintf(r.Stdout, "Compacting with revision %d\n", rev)
		if _, err := r.Compact(r.Ctx, rev, clientv3.WithCompactPhysical()); err != nil {
			return fmt.Errorf("compact: %w", err)
		}
		fmt.Fprintf(r.Stdout, "Compacted with revision %d\n", rev)
	}
	if !l.autoDefrag {
		return nil
	}
	for _, endpoint := range r.Addresses {
		fmt.Fprintf(r.Stdout, "Defragmenting %q\n", endpoint)
		if _, err := r.Defragment(r.Ctx, endpoint); err != nil {
			return fmt.Errorf("defragment %s: %w", endpoint, err)
		}
		fmt.Fprintf(r.Stdout, "Defragmented %q\n", endpoint)
	}
	return nil
}

// putStats is the state of a running load of puts, and its measurements.
type putStats struct {
	mu        sync.Mutex // guards the fields below
	latencies []time.Duration
	errors    map[string]int // number of errors by text
}

// run puts the load's keys, until ctx ends. If it falls behind the rate, it catches up.
func (l *load) run(ctx context.Context, status io.Writer) *putStats {
	each, unit := 1, "keys"
	if l.perSecond > 0 {
		each, unit = l.perSecond, "seconds"
	}
	step, finish := showProgress(status, l.puts/each, unit)
	defer finish()
	p := &putStats{errors: make(map[string]int)}
	keys, value := make(chan string, len(l.clients)), strings.Repeat("\x00", l.valueBytes)
	var workers sync.WaitGroup
	defer workers.Wait()
	defer close(keys)
	for _, c := range l.clients {
		workers.Go(func() {
			for key := range keys {
				start := time.Now()
				_, err := c.Put(ctx, key, value)
				p.record(ctx, time.Since(start), err)
			}
		})
	}
	start := time.Now()
	for n := 1; n <= l.puts; n++ {
		if l.perSecond > 0 {
			time.Sleep(time.Until(start.Add(time.Duration(n) * time.Second / time.Duration(l.perSecond))))
		}
		key := make([]byte, l.keyBytes)
		rand.Read(key)
		select {
		case keys <- l.prefix + string(key):
		case <-ctx.Done():
			return p
		}
		if n%each == 0 {
			step()
		}
	}
	return p
}

func (p *putStats) record(ctx context.Context, took time.Duration, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case err == nil:
		p.latencies = append(p.latencies, took)
	case ctx.Err() == nil: // a put that an interruption canceled did not fail
		p.errors[err.Error()]++
	}
}

// latencySpread returns the slowest put and the standard deviation of all.
func (p *putStats) latencySpread() (slowest, stddev time.Duration) {
	n := float64(max(len(p.latencies), 1))
	var sum, squares float64
	for _, l := range p.latencies {
		slowest = max(slowest, l)
		sum += float64(l)
		squares += float64(l) * float64(l)
	}
	variance := squares/n - math.Pow(sum/n, 2)
	return slowest, time.Duration(math.Sqrt(max(variance, 0))) // rounding can make it negative
}

// reportErrors lists the errors, and returns whether there are any.
func (p *putStats) reportErrors(w io.Writer) bool {
	if len(p.errors) > 0 {
		fmt.Fprintln(w, "FAIL: too many errors")
	}
	for text, n := range p.errors {
		fmt.Fprintf(w, "FAIL: ERROR(%s) -> %d\n", cmp.Or(text, "unknown"), n)
	}
	return len(p.errors) > 0
}

func checkPerfCommand(f *pflag.FlagSet) cli.Command {
	return cli.Command{
		Use:   "perf",
		Short: "Check that the cluster sustains a rate of writes for a minute",
		Long: `Write at a fixed rate for a minute and check the result. Afterwards it deletes the keys.

  load  writes per second  clients
  s                   150       50
  m                  1000      200
  l                  8000      500
  xl                15000     1000

The check passes if the cluster reaches more than 90 % of the rate, the slowest write takes at most 500 ms, and the standard
deviation is at most 100 ms.`,
		Example: `  coordctl check perf --load m --auto-compact`,
		Formats: output.AllFormats,
		Needs:   needsLoad,
		Run: withLoad(f, "/etcdctl-check-perf/", true, func(r cli.Request, l *load) error {
			start := time.Now()
			measured := l.run(r.Ctx, r.Stderr)
			took := time.Since(start)
			switch err := l.clean(r); {
			case err != nil:
				fmt.Fprintf(r.Stdout, "FAIL: Cleanup failed: ERROR(%v)\n", err)
				return exit.ErrReported
			case r.Ctx.Err() != nil:
				return exit.WithCode(exit.Interrupted, fmt.Errorf("interrupted after %v", human.Age(took)))
			case !reportPerf(r.Stdout, measured, float64(l.perSecond), took):
				return exit.ErrReported
			}
			return nil
		}),
	}
}

// reportPerf writes the result and returns whether the check passed.
func reportPerf(w io.Writer, p *putStats, wantPerSecond float64, took time.Duration) (passed bool) {
	passed = !p.reportErrors(w)
	check := func(ok bool, pass, fail string, value any) {
		if ok {
			fmt.Fprintf(w, "PASS: "+pass+"\n", value)
		} else {
			fmt.Fprintf(w, fail+"\n", value)
			passed = false
		}
	}
	rate := float64(len(p.latencies)) / took.Seconds()
	slowest, stddev := p.latencySpread()
	check(rate/wantPerSecond > minThroughput, "Throughput is %d writes/s", "FAIL: Throughput too low: %d writes/s", int(rate)+1)
	check(slowest <= maxLatency, "Slowest request took %fs", "Slowest request took too long: %fs", slowest.Seconds())
	check(stddev <= maxStddev, "Stddev is %fs", "Stddev too high: %fs", stddev.Seconds())
	if passed {
		fmt.Fprintln(w, "PASS")
	} else {
		fmt.Fprintln(w, "FAIL")
	}
	return passed
}

func checkDatascaleCommand(f *pflag.FlagSet) cli.Command {
	return cli.Command{
		Use:   "datascale",
		Short: "Measure the memory that a member needs for a number of keys",
		Long: `Write many keys and measure how much memory the first member in --endpoints needs for them. A key and its value have
1 KiB together. Loads: 10,000 keys (s), 100,000 (m), 1 million (l) or 3 million (xl). Afterwards it deletes the keys.`,
		Example: `  coordctl check datascale --load m --auto-compact --auto-defrag`,
		Formats: output.AllFormats,
		Needs:   needsLoad,
		Run: withLoad(f, "/etcdctl-check-datascale/", false, func(r cli.Request, l *load) error {
			before, err := residentMemory(r)
			if err != nil {
				return fmt.Errorf("memory before the check: %w", err)
			}
			fmt.Fprintf(r.Stdout, "Start data scale check for work load [%d key-value pairs, 1024 bytes per key-value, %d concurrent clients].\n", l.puts, len(l.clients))
			measured := l.run(r.Ctx, r.Stderr)
			after, memoryErr := residentMemory(r)
			switch err := l.clean(r); {
			case err != nil:
				return err
			case r.Ctx.Err() != nil:
				return exit.WithCode(exit.Interrupted, errors.New("interrupted"))
			case memoryErr != nil:
				return fmt.Errorf("memory after the check: %w", memoryErr)
			case measured.reportErrors(r.Stdout):
				return exit.ErrReported
			}
			fmt.Fprintf(r.Stdout, "PASS: Approximate system memory used : %.2f MB.\n", (after-before)/(1<<20))
			return nil
		}),
	}
}

const metricsTimeout = 30 * time.Second

// residentMemory returns the resident memory of the first endpoint's process, in bytes.
func residentMemory(r cli.Request) (float64, error) {
	defer r.Within(metricsTimeout)()
	cfg, _ := r.Config() // the clients use it already
	metrics, err := diagnose.Get(r.Ctx, r.Addresses[0], "/metrics", cfg.TLS)
	if err != nil {
		return 0, err
	}
	for line := range strings.Lines(string(metrics)) {
		if value, ok := strings.CutPrefix(line, "process_resident_memory_bytes "); ok {
			return strconv.ParseFloat(strings.TrimSpace(value), 64)
		}
	}
	return 0, fmt.Errorf("%s/metrics has no process_resident_memory_bytes", r.Addresses[0])
}
