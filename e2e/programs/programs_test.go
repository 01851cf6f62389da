//go:build long

package programs

import (
	"fmt"
	"strings"
	"syscall"
	"testing"

	"github.com/coordd/coordd/e2e/internal/doccode"
	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/testenv"
)

// A check waits until a program has used the cluster again, and fails the test if it has lost what it held. Its message names
// the step after which that happened.
type check func(after string)

// TestPrograms lets one cluster behind HAProxy serve all programs, through a change of the secret and failures of members.
func TestPrograms(t *testing.T) {
	s := newSite(t)
	members, balancer := startMembers(s), startHAProxy(s)
	kube, scrapes := startKubernetes(s), startPrometheus(s)
	clients := append(startLibraries(s), startFleetLock(s), startPatroni(s))
	all := append([]check{kube.check, scrapes}, clients...)
	runChecks(t, "the start", all...)

	for i, edit := range []string{
		doccode.Commands(doccode.Find(t, "change-secret", "(echo; coordctl secret new -)")),
		"cd /etc/coordd; umask 077; tac secret >swapped; mv swapped secret",
		"sed -i 1q /etc/coordd/secret",
	} {
		s.run(edit)
		s.onMember("coordctl secret status")
		s.onMember(example(t, "coordctl credentials refresh"))
		s.deliverAgain()
		if i == 0 {
			kube.Restart(t)
		} else {
			balancer.restart() // only a new connection shows which files a client uses
		}
		runChecks(t, fmt.Sprint("step ", i+1), all...)
	}

	testenv.Must(t, members[2].cmd.Process.Signal(syscall.SIGSTOP))
	s.await("grep 'Server coordd/m3' haproxy.log | tail -n 1", "is DOWN")
	runChecks(t, "the freezing of a member", append(clients, kube.check)...)

	// The new certificate arrives only after the API server has begun to connect again with the old one.
	s.onMember("coordctl credentials renew kube")
	s.await("cat m1.log m2.log", "closing connections with a user certificate")
	s.deliverAgain()
	kube.awaitService("the renewal of its certificate")

	// A member that restarts forgets all tokens. The API server has none, and its many connections are costly.
	kube.Stop()
	for i := range members {
		members[2-i].restart()
		s.onMember("coordctl endpoint health --cluster")
	}
	runChecks(t, "the restart of all members", append(clients, scrapes)...)
}

func runChecks(t *testing.T, after string, checks ...check) {
	t.Helper()
	t.Log("checking the clients after", after)
	for _, check := range checks {
		check(after)
	}
}

func startMembers(s *site) (members []*service) {
	s.run("coordctl secret new /etc/coordd/secret; umask 077; echo " + fleetLockToken + " >tokens")
	settings := strings.Fields(doccode.Find(s.t, "programs", "COORDD_JOIN"))
	line := "env " + strings.Join(settings, " ") + " coordd --fleet-lock --fleet-lock-user fleetlock --fleet-lock-token-file tokens"
	for _, name := range []string{"m1", "m2", "m3"} {
		members = append(members, s.startService(name, fmt.Sprintf("ip netns exec %s %s --name %[1]s", name, line)))
	}
	s.onMember("coordctl endpoint health --cluster")
	return members
}

func startHAProxy(s *site) *service {
	// The section must override these defaults of Debian's file. The timeouts are shorter, so that they would end a watch.
	const defaults = "global\n maxconn 1000\ndefaults\n mode http\n option httplog\n timeout client 1s\n timeout server 1s\n"
	section := harness.ReadFile(s.t, "../../deploy/examples/haproxy.cfg")
	harness.WriteFile(s.t, s.dir+"/haproxy.cfg", []byte(defaults+string(section)))
	balancer := s.startService("haproxy", "haproxy -db -f haproxy.cfg")
	check := doccode.Find(s.t, "programs", "$ coordctl secret ca")
	steps := doccode.Steps(check)
	s.await(doccode.Commands(check), steps[len(steps)-1].Output)
	return balancer
}
