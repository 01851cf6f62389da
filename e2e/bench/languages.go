package main

import (
	"bufio"
	"encoding/json"
	"fmt"
	"math"
	"os"
	"os/exec"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/dustin/go-humanize"

	"github.com/coordd/coordd/coordd/local"
	"github.com/coordd/coordd/e2e/internal/cluster"
	"github.com/coordd/coordd/e2e/internal/experiment"
	"github.com/coordd/coordd/e2e/must"
)

// language is a library of coordd other than that of Go.
type language struct {
	name    string
	lock    lockClient
	command []string // runs the script whose first lines explain the recipes and the arguments
	recipes []string
}

// freeLock is the one recipe that the etcd3 packages of both languages have too. Node's lock cannot wait for a holder.
const freeLock = "free locks"

// newNames is a free lock whose name is new in each call, as with a lock for each customer.
const newNames = "new names"

// languageSetups returns the rows of the recipes of Python and Node.
func languageSetups() []setup {
	common := []string{freeLock, "one lock", "one shared lock", "one semaphore", "free elections", "due jobs"}
	languages := []language{
		// Debian's interpreter finds Debian's etcd3.
		{"Python", pythonClient, []string{"/usr/bin/python3", "e2e/bench/workers/recipes.py"}, append([]string{"free locks of asyncio"}, common...)},
		{"Node", nodeClient, []string{"node", "e2e/bench/workers/recipes.mjs"}, common},
	}

	var near, distant []*workload
	for _, l := range languages {
		prefix := "recipes: " + l.name + ", "
		near = append(near, &workload{
			Name: prefix + "a lone lock", measure: l.loneLock, etcd: never, targets: []target{alone(requests, 2), alone(twoPuts, 2)},
		})
		near = append(near, &workload{
			Name: prefix + "a lone lock with a new name each time", measure: l.crowd(newNames, 1), etcd: never, targets: []target{alone(requests, 2)},
		})
		distant = append(distant, &workload{
			Name: prefix + "a lone lock, 50 ms between the members", measure: l.distantLock, etcd: never, targets: []target{alone(twoPuts, 1.1)},
		})

		for _, recipe := range l.recipes {
			for _, callers := range []int{1, 64, 1000} {
				near = append(near, l.row(prefix, recipe, callers))
			}
		}
	}
	return []setup{{members: 3, secure: true, workloads: near}, {workloads: distant}}
}

func (l language) row(prefix, recipe string, callers int) *workload {
	w := &workload{Name: fmt.Sprintf("%s%s, %s callers", prefix, recipe, humanize.Comma(int64(callers))), measure: l.crowd(recipe, callers)}
	if callers == 1 {
		w.Name = strings.TrimSuffix(w.Name, "s")
	}
	if recipe != freeLock {
		w.etcd = never
	}
	return w
}

// briefly returns the system with shorter measurements, because these rows are many.
func (s system) briefly() *system {
	s.duration /= 4
	return &s
}

// loneLock measures one lock on an idle store, and counts its requests.
func (l language) loneLock(t *experiment.T, s *system) result {
	locks, before := 0, 0.0
	counted := func(t *experiment.T, s *system) func(int) {
		lock := l.lock(t, s)
		before = sessionCalls(t, s)
		return func(i int) {
			lock(i)
			locks++
		}
	}

	r := inChildren(takeTurns(1, counted))(t, s.briefly())
	r[requests] = perOperation(sessionCalls(t, s)-before, locks)
	return r
}

// distantLock is loneLock at a follower of members that are 50 ms apart.
func (l language) distantLock(t *experiment.T, s *system) result {
	front := func(listen string) string { // each member sends its messages as requests, so a round trip has two delays
		link := must.Get(local.StartProxyAt("127.0.0.1:0", strings.TrimPrefix(listen, "https://"), delayedBy(25*time.Millisecond)))
		t.Cleanup(link.Close)
		return "https://" + link.Address()
	}

	s = s.start(t, cluster.Spec{Size: 3, PeerFront: front})
	s.duration /= 2 // a second has only four locks
	return inChildren(takeTurns(1, l.lock))(t, s.only(s.followers(t)[0]))
}

// crowd measures callers in one process that use a recipe without pauses.
func (l language) crowd(recipe string, callers int) measure {
	return func(t *experiment.T, s *system) result {
		run := l.startCrowd(t, s, recipe, callers)
		callsBefore, begin := sessionCalls(t, s), s.usage(t)
		report := run(s.briefly().duration)

		operations := len(report.Nanoseconds)
		r := s.usage(t).since(begin, operations).latencies(report.Nanoseconds)
		r[clientCPU] = report.CPUSeconds * 1e6 / float64(operations)
		if s.name != "etcd" {
			r[requests] = perOperation(sessionCalls(t, s)-callsBefore, operations)
		}
		return r
	}
}

// crowdReport is what a script has measured.
type crowdReport struct {
	Nanoseconds []time.Duration `json:"nanoseconds"` // of each operation
	CPUSeconds  float64         `json:"cpu_seconds"`
}

// startCrowd starts the script, and waits until it has connected. run lets its callers work, once.
func (l language) startCrowd(t *experiment.T, s *system, recipe string, callers int) (run func(time.Duration) crowdReport) {
	names := fmt.Sprintf("%s%d", dataPrefix, time.Now().UnixNano()) // an earlier script may have left locks and jobs
	cmd := exec.CommandContext(t, l.command[0], l.command[1], s.name, recipe, strconv.Itoa(callers), names)
	cmd.Env = append(append(os.Environ(), s.environ(t)...), "PYTHONPATH=recipes/python")
	cmd.Stderr = os.Stderr
	input, output := must.Get(cmd.StdinPipe()), bufio.NewReader(must.Get(cmd.StdoutPipe()))

	t.Check(s.startClient(cmd))
	t.Cleanup(func() {
		_ = cmd.Process.Kill() // it may have ended
		_ = cmd.Wait()
	})
	must.Get(output.ReadString('\n'))

	return func(d time.Duration) (report crowdReport) {
		must.Get(fmt.Fprintln(input, d.Seconds()))
		t.Check(json.NewDecoder(output).Decode(&report))
		return report
	}
}

var sessionCallsMetric = regexp.MustCompile(`(?m)^grpc_server_started_total\{.*"coord\.v1\.Sessions".*\} (\S+)$`)

// sessionCalls returns how many calls of coord.v1.Sessions the members have had.
func sessionCalls(t *experiment.T, s *system) (total float64) {
	if s.name == "etcd" {
		return 0
	}

	for _, m := range s.Members {
		for _, match := range sessionCallsMetric.FindAllSubmatch(httpGet(t, m.ClientURL+"/metrics"), -1) {
			total += must.Get(strconv.ParseFloat(string(match[1]), 64))
		}
	}
	return total
}

// perOperation rounds to a tenth, because the count also has the calls that open, renew and close sessions.
func perOperation(calls float64, operations int) float64 {
	return math.Round(calls/float64(operations)*10) / 10
}
