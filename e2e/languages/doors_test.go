//go:build long

package languages

import (
	"cmp"
	"flag"
	"slices"
	"strings"
	"testing"
)

var allPairs = flag.Bool("all-pairs", false, "run each pair of front doors with every pair of credentials")

// layouts is a set of the two places in which a name can have its queue. Two callers exclude each other if they share one.
type layouts int

const (
	ours  layouts = 1 << iota // below /coordd/
	etcds                     // below NAME/
	both  = ours | etcds
)

// user is a sort of credentials.
type user struct {
	name, flags string
	permitted   layouts // for names below shop/
}

// application is the ordinary user who may write NAME/.
var application = user{"prefix", "--prefix shop/", both}

var users = []user{
	{"admin", "--role root", both},
	application,
	{"lock-prefix", "--lock-prefix shop/", ours},
	{"locks", "--locks", ours},
	{"earlier-prefix", "--role prefix:shop/", etcds}, // what earlier releases gave for --prefix
	{"stranger", "--prefix blog/ --lock-prefix shopping/ --role reboots,operator,lock-viewer", 0},
}

// The programs of the front doors. The names of the libraries are those of their languages.
const (
	inGo     = "Go"
	inPython = "Python"
	inNode   = "Node"
	coordctl = "coordctl"
	released = "released coordctl"
	etcdctl  = "etcdctl"
	etcdInGo = "etcd's library"
)

// door is one way to use a name.
type door struct {
	program string
	call    string    // of a worker, or a command line with NAME, LIMIT, VALUE and WORK
	tries   []layouts // it uses the first that the user's roles permit
}

func (d door) isCurrent() bool {
	return d.program != released && d.program != etcdctl && d.program != etcdInGo
}
func (d door) isShared() bool { return strings.Contains(d.call, "shared") }

// waitsForLocks reports whether the door is an election that does not tell a lock's key below NAME/ from a candidate's.
func (d door) waitsForLocks() bool { return strings.HasPrefix(d.call, "elect ") }

var (
	onlyOurs    = []layouts{ours}
	onlyEtcds   = []layouts{etcds}
	bothOrOurs  = []layouts{both, ours}
	bothOrEtcds = []layouts{both, etcds}
	anyLayout   = []layouts{both, ours, etcds}
)

var lockDoors = []door{
	{inGo, "lock", bothOrOurs},
	{inGo, "mutex", bothOrOurs},
	{inGo, "shared", onlyOurs},
	{inPython, "lock", bothOrOurs},
	{inPython, "async-lock", bothOrOurs},
	{inPython, "shared", bothOrOurs},
	{inNode, "lock", bothOrOurs},
	{inNode, "shared", bothOrOurs},
	{coordctl, "lock NAME --ttl 600", bothOrOurs},
	{coordctl, "lock NAME --ttl 600 --etcd-layout", bothOrEtcds},
	{coordctl, "lock NAME --ttl 600 --etcd-layout=false", bothOrOurs},
	{coordctl, "run --lock NAME --ttl 600 WORK", bothOrOurs},
	{coordctl, "run --lock NAME --ttl 600 --etcd-layout WORK", bothOrEtcds},
	{coordctl, "run --lock NAME --ttl 600 --shared WORK", bothOrOurs},
	{released, "lock NAME --ttl 600", anyLayout},
	{released, "run --lock NAME --ttl 600 WORK", bothOrOurs},
	{released, "run --lock NAME --ttl 600 --shared WORK", bothOrOurs},
	{etcdctl, "lock NAME --ttl 600", onlyEtcds},
}

var semaphoreDoors = []door{
	{inGo, "semaphore", onlyOurs},
	{inPython, "semaphore", onlyOurs},
	{inNode, "semaphore", onlyOurs},
	{coordctl, "semaphore acquire NAME --ttl 600 --limit LIMIT", onlyOurs},
	{coordctl, "run --lock NAME --ttl 600 -n LIMIT WORK", onlyOurs},
	{released, "semaphore acquire NAME --ttl 600 --limit LIMIT", onlyOurs},
}

var electionDoors = []door{
	{inGo, "lead", bothOrOurs},
	{inPython, "lead", bothOrOurs},
	{inNode, "lead", bothOrOurs},
	{coordctl, "elect NAME VALUE", bothOrOurs},
	{coordctl, "elect NAME VALUE --etcd-layout", bothOrEtcds},
	{coordctl, "elect NAME VALUE --etcd-layout=false", onlyOurs},
	{released, "elect NAME VALUE", anyLayout},
	{released, "elect NAME VALUE --etcd-layout=false", onlyOurs},
	{etcdctl, "elect NAME VALUE", onlyEtcds},
}

// defaultLockDoors and defaultElectionDoors have default settings. For a user who may write NAME/, each excludes all of its kind.
var (
	defaultLockDoors = []door{
		{inGo, "lock", bothOrOurs},
		{inGo, "mutex", bothOrOurs},
		{inPython, "lock", bothOrOurs},
		{inNode, "lock", bothOrOurs},
		{coordctl, "lock NAME --ttl 600", bothOrOurs},
		{coordctl, "run --lock NAME --ttl 600 WORK", bothOrOurs},
		{etcdInGo, "etcd-mutex", onlyEtcds},
		{etcdctl, "lock NAME --ttl 600", onlyEtcds},
	}
	defaultElectionDoors = []door{
		{inGo, "lead", bothOrOurs},
		{inGo, "campaign", bothOrOurs},
		{inPython, "lead", bothOrOurs},
		{inNode, "lead", bothOrOurs},
		{coordctl, "elect NAME VALUE", bothOrOurs},
		{etcdInGo, "etcd-campaign", onlyEtcds},
		{etcdctl, "elect NAME VALUE", onlyEtcds},
	}
)

// observerDoors print the value of a leader.
var observerDoors = []door{
	{inGo, "leader", bothOrOurs},
	{inPython, "leader", bothOrOurs},
	{inNode, "leader", bothOrOurs},
	{coordctl, "elect --listen NAME", anyLayout},
	{released, "elect --listen NAME", anyLayout},
	{etcdctl, "elect --listen NAME", onlyEtcds},
}

var jobDoors = []door{
	{inGo, "once", bothOrOurs},
	{inPython, "once", bothOrOurs},
	{inNode, "once", bothOrOurs},
	{coordctl, "run --lock NAME --ttl 600 --once-per 24h WORK", bothOrOurs},
	{coordctl, "run --lock NAME --ttl 600 --schedule DUE WORK", bothOrOurs},
	{released, "run --lock NAME --ttl 600 --once-per 24h WORK", bothOrOurs},
}

// caller is a user at a door.
type caller struct {
	*door
	user user
}

func (c caller) String() string { return "[" + c.program + " " + c.call + ", as " + c.user.name + "]" }

// layouts returns where the caller queues, or 0 if it is refused.
func (c caller) layouts() layouts {
	for _, l := range c.tries {
		if l&c.user.permitted == l {
			return l
		}
	}
	return 0
}

// callersOf returns each user at each door.
func callersOf(doors []door) (all []caller) {
	for i := range doors {
		for _, u := range users {
			all = append(all, caller{&doors[i], u})
		}
	}
	return all
}

type pair struct{ first, second caller }

func (p pair) users() [2]user { return [2]user{p.first.user, p.second.user} }

// pairsOf returns every ordered pair of doors. With the flag -all-pairs, each comes with every pair of users, which takes
// many minutes. Otherwise it comes with one, chosen so that each user is first and second at each door.
func pairsOf(firsts, seconds []door) (all []pair) {
	asFirst, asSecond, together := map[caller]int{}, map[caller]int{}, map[[2]user]int{}
	byUse := func(p, q pair) int {
		return cmp.Or(
			cmp.Compare(asFirst[p.first]+asSecond[p.second], asFirst[q.first]+asSecond[q.second]),
			cmp.Compare(together[p.users()], together[q.users()]))
	}
	for i := range firsts {
		for j := range seconds {
			chosen := rivals(callersOf(firsts[i:i+1]), callersOf(seconds[j:j+1]))
			if len(chosen) > 0 && !*allPairs {
				chosen = []pair{slices.MinFunc(chosen, byUse)}
			}
			for _, p := range chosen {
				asFirst[p.first]++
				asSecond[p.second]++
				together[p.users()]++
			}
			all = append(all, chosen...)
		}
	}
	return all
}

// applicationPairs returns every ordered pair of doors for the user application, whatever layouts the doors claim.
func applicationPairs(firsts, seconds []door) (all []pair) {
	for i := range firsts {
		for j := range seconds {
			all = append(all, pair{caller{&firsts[i], application}, caller{&seconds[j], application}})
		}
	}
	return all
}

// rivals returns the pairs that must exclude each other, and have a current door.
//
// Callers that share no layout can both hold a name. One of those has etcd's layout alone: it is etcdctl,
// or a user from an earlier release who gives --etcd-layout.
func rivals(firsts, seconds []caller) (all []pair) {
	for _, first := range firsts {
		for _, second := range seconds {
			if first.layouts()&second.layouts() != 0 && (first.isCurrent() || second.isCurrent()) {
				all = append(all, pair{first, second})
			}
		}
	}
	return all
}

// The pairs of a default run leave out no user at a current door.
func TestPairsHaveEveryCaller(t *testing.T) {
	for _, doors := range [][]door{lockDoors, semaphoreDoors, electionDoors, jobDoors} {
		isFirst, isSecond := map[caller]bool{}, map[caller]bool{}
		for _, p := range pairsOf(doors, doors) {
			isFirst[p.first], isSecond[p.second] = true, true
		}
		for _, c := range callersOf(doors) {
			if c.isCurrent() && c.layouts() != 0 && (!isFirst[c] || !isSecond[c]) {
				t.Errorf("%s is first in a pair: %t, and second: %t", c, isFirst[c], isSecond[c])
			}
		}
	}
}

// chains joins pairs into sequences in which the second caller of one pair is the first of the next. So most pairs cost
// one acquisition instead of two.
func chains(pairs []pair) (all [][]caller) {
	followers := map[caller][]caller{}
	for _, p := range pairs {
		followers[p.first] = append(followers[p.first], p.second)
	}
	for _, p := range pairs {
		chain := []caller{p.first}
		for last := p.first; len(followers[last]) > 0; last = chain[len(chain)-1] {
			chain = append(chain, followers[last][0])
			followers[last] = followers[last][1:]
		}
		if len(chain) > 1 {
			all = append(all, chain)
		}
	}
	return all
}
