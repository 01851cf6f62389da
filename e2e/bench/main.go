// Command bench runs coordd and etcd side by side and compares them with coordd's targets: first as
// operators run them, with three members, TLS and users, beginning with the locks of the rows "headline";
// then their memory and disk writes under equal loads; then failovers; then mostly one member without TLS
// and users. The rows "production", "memory", "limit", "disk" and "failover" and the locks use etcd's Go
// client, the others the lean client of package wire.
//
// With -locks it checks the claims about locks; with -sessions it renews up to 400,000 leases; with
// -growth it measures how costs grow with keys, waiters, history and users; with -fanout it measures
// observers and etcd's gRPC proxies with many clients; with -overload it sends up to ten times what a
// member can answer; with -pauses it measures how long a lock is without a holder when members go silent.
// With -sustained it takes locks on coordd alone for a long time, and checks that memory and the file level off.
//
// Both sides sync every acknowledged write to the disk. Measurements alternate between the systems, so
// that other load on the machine affects both. The output shows medians and their ratios. Only the rows
// "memory" show memory at equal work: elsewhere the faster system has stored more, also in earlier rows.
// Some rows also show ZooKeeper, if it is installed.
package main

import (
	"cmp"
	"flag"
	"fmt"
	"os"
	"regexp"
	"slices"
	"time"

	"github.com/coordd/coordd/e2e/internal/experiment"
	"github.com/coordd/coordd/e2e/must"
)

func main() { experiment.Main(run) }

// bench is one comparison of etcd and coordd.
type bench struct {
	etcd, coordd system
	pairs        int
	alone        bool          // etcd is not measured
	only         regexp.Regexp // names of workloads
	shrink       int           // divisor for the numbers of keys

	done []*workload // in the order in which they ran
}

func run(t *experiment.T) {
	b := &bench{etcd: system{name: "etcd"}, coordd: system{name: "coordd"}, only: *regexp.MustCompile("")}
	b.etcd.program = cmp.Or(os.Getenv("ETCD"), "e2e/peers/bin/etcd")
	flag.StringVar(&b.coordd.program, "coordd", "bin/coordd", "the coordd to measure; coordctl must be beside it")
	released := flag.String("released", "bin/released/coordd", "the last release, with which the rows \"disk\" and \"lock\" compare")
	flag.BoolVar(&b.alone, "alone", false, "measure only coordd")
	flag.IntVar(&b.pairs, "pairs", 3, "how often each side is measured")
	flag.DurationVar(&b.coordd.duration, "duration", 10*time.Second, "length of one measurement; short ones miss flushes and garbage collections")
	flag.TextVar(&b.only, "run", &b.only, "measure only workloads whose names match this regular expression")
	flag.IntVar(&b.shrink, "shrink", 1, "divide the numbers of keys, leases, calls and observers by this, to try things out")
	locks := flag.Bool("locks", false, "measure what is claimed of locks instead")
	pauses := flag.Bool("pauses", false, "measure the pauses of a lock when members lose power or freeze instead; needs root")
	sessions := flag.Bool("sessions", false, "measure many sessions and their renewals instead")
	growth := flag.Bool("growth", false, "measure how costs grow instead")
	fanOut := flag.Bool("fanout", false, "measure many connections and watches, with observers and etcd's gRPC proxies, instead")
	overload := flag.Bool("overload", false, "measure coordd alone under more load than it can handle instead")
	sustained := flag.Duration("sustained", 0, "take locks on coordd alone for this long instead, with default settings, a backup and restarts")
	members := flag.Int("members", 1, "members of the cluster for -overload")
	list := flag.Bool("list", false, "print the workloads and their targets, and measure nothing")
	check := flag.Bool("check", false, "exit 1 if a target is missed")
	jsonFile := flag.String("json", "", "write all that was measured to this file")
	htmlFile := flag.String("html", "", "write a page with all that was measured to this file")
	markdownFile := flag.String("markdown", "", "write the medians to this file as Markdown tables")
	chartFile := flag.String("chart", "", "draw the production puts and their memory into this SVG file")
	pgo := flag.String("pgo", "", "compare nothing, and write to this file a profile of coordd under the workloads, for the compiler")
	cpuProfile := flag.String("cpuprofile", "", "write a CPU profile of this program, and so of the clients, to this file")
	flag.Parse()
	if *cpuProfile != "" {
		profileClients(t, *cpuProfile)
	}
	b.etcd.duration = b.coordd.duration
	setups := append([]setup{
		headlineSetup(), goRecipeSetup(), production(b.shrink), lockClientSetup(*released), distantLockSetup(*released), equalWorkSetup(b.shrink),
		memorySetup(b.shrink), diskSetup(b.shrink, *released), failoverSetup(), observerSetup(b.shrink), commandSetup(),
	}, slices.Concat(languageSetups(), plainSetups(b.shrink))...)
	switch {
	case *list:
		for _, r := range slices.Concat(setups, lockSetups(), pauseSetups(), sessionSetups(b.shrink), fanOutSetups(b.shrink), growthSetups(b.shrink)) {
			b.done = append(b.done, b.selected(r)...)
		}
		setups = nil
	case *pgo != "":
		b.profile(t, []setup{headlineSetup(), production(b.shrink), languageSetups()[0], plainSetups(b.shrink)[0]}, *pgo)
		return
	case *sustained > 0:
		sustain(t, b.coordd.program, *sustained)
		return
	case *locks:
		setups = lockSetups()
	case *pauses:
		setups = pauseSetups()
	case *sessions:
		setups = sessionSetups(b.shrink)
	case *fanOut:
		setups = fanOutSetups(b.shrink)
	case *growth:
		setups = growthSetups(b.shrink)
	case *overload:
		b.coordd.program, setups = buildSlow(t), []setup{overloadSetup(*members)}
	}
	for _, r := range setups {
		t.Check(experiment.Run(t, func(t *experiment.T) { b.compare(t, r) }))
	}
	progress("")
	r := b.report()
	t.Check(r.print(os.Stdout))
	save(t, *jsonFile, r.json)
	save(t, *htmlFile, r.page)
	save(t, *markdownFile, r.markdown)
	save(t, *chartFile, r.chart)
	if *check && r.Met < r.Targets {
		t.Fatalf("a target is missed")
	}
}

// save writes a form of the report to a file, if one is named.
func save(t *experiment.T, file string, form func() ([]byte, error)) {
	if file != "" {
		t.Check(os.WriteFile(file, must.Get(form()), 0o644))
	}
}

func progress(format string, args ...any) {
	fmt.Fprintf(os.Stderr, "\r\033[K"+format, args...)
}
