//go:build long

package machines_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/coordd/coordd/e2e/internal/doccode"
	"github.com/coordd/coordd/e2e/internal/machines"
	"github.com/coordd/coordd/e2e/testenv"
)

// TestFloatingAddress follows docs/guides/floating-address.md with Debian's unit of nginx. The machine c is the client.
func TestFloatingAddress(t *testing.T) {
	testenv.NeedProgram(t, "nginx")
	testenv.NeedProgram(t, "arping")
	s := newServices(t)
	address := fmt.Sprintf(machines.IPFormat, 100)
	block := func(beginning string) string {
		return strings.NewReplacer("10.0.0.100", address, "eth0", "host0").Replace(doccode.Find(t, "floating-address", beginning))
	}
	for _, m := range []*machines.Machine{s.a, s.b} {
		m.WriteFile("/etc/nginx/nginx.conf", "pid /run/nginx.pid; events {} http { server { return 200 $hostname; } }\n")
		s.sh(m, "mkdir -p /var/log/nginx /var/lib/nginx; "+block("cp ")+block("sed ")+block("systemctl enable"))
		s.awaitRunning("nginx", s.a)
	}
	// The client never asks for the address again, so only an announcement makes it follow.
	s.sh(s.c, "ip ntable change name arp_cache dev host0 base_reachable 3600000 delay_probe 3600000")
	wantOnly := func(leader, standby *machines.Machine) {
		t.Helper()
		s.await(s.c, "curl -sS --max-time 1 "+address+" | grep -x "+leader.Name)
		s.sh(standby, "! ip address | grep -F "+address)
	}
	s.sh(s.b, "systemctl restart nginx floating-address")
	wantOnly(s.a, s.b)
	s.await(s.b, "systemctl status lock-leader@nginx | grep 'Status:.*a leads since.*parts'")
	s.await(s.c, servicesAreOK)
	s.show(s.b, block("systemctl status"))
	s.show(s.b, block("locksmithctl service move"))
	wantOnly(s.b, s.a)

	s.awaitReady("nginx", s.a)
	s.b.Part()
	wantOnly(s.a, s.b)
	s.b.Join()

	s.awaitReady("nginx", s.b)
	s.sh(s.a, "kill -KILL $(systemctl show --value --property=MainPID floating-address)")
	wantOnly(s.b, s.a)

	t.Log("The address moves to a link of its own, which then loses its carrier.")
	s.awaitReady("nginx", s.a)
	for _, m := range []*machines.Machine{s.a, s.b} {
		s.sh(m, "ip link add front type veth peer name switch; ip link set front up; ip link set switch up; "+
			"sed -i s/host0/front/ /etc/systemd/system/floating-address.service; systemctl daemon-reload")
	}
	s.sh(s.b, "systemctl restart nginx; ip address show front | grep -F "+address+"; ip link set switch down")
	s.await(s.a, "ip address show front | grep -F "+address)
	s.sh(s.b, "journalctl --unit floating-address | grep 'front has no carrier'")
	s.sh(s.b, block("systemctl disable")+"! ip address | grep -F "+address)
}
