package access

import (
	"slices"
	"strings"
	"testing"
)

// TestBuiltInRolesStay pins the permissions that clusters have stored. With any others, credentials new would take those
// roles for changed.
func TestBuiltInRolesStay(t *testing.T) {
	for name, want := range map[string][]string{
		"locks":      {"read [/coordd/, /coordd0)", "write [/coordd/, /coordd/epoch)", `write [/coordd/epoch\x00, /coordd0)`},
		"operator:p": {"read /coordd/epoch", "readwrite [p/, p0)", "readwrite [p-rollouts/, p-rollouts0)"},
		"prefix:a:/": {"read /coordd/epoch", "readwrite [a:/, a:0)"},
		"reboots:p": {
			"read /coordd/epoch", "readwrite [/coordd/semaphores/starting/, /coordd/semaphores/starting0)",
			"read p/slots/groups/*/policy", "read [p/, p0)", "write [p/, p/slots/cluster/)", "write [p/slots/cluster0, p/slots/missing/)",
			"write [p/slots/missing0, p/slots/schedules/)", "write [p/slots/schedules0, p0)", "read [p-rollouts/, p-rollouts0)",
		},
		"lock-viewer": {
			"read [/coordd/barriers/, /coordd/barriers0)", "read [/coordd/double-barriers/, /coordd/double-barriers0)",
			"read [/coordd/elections/, /coordd/elections0)", "read /coordd/epoch", "read [/coordd/latches/, /coordd/latches0)",
			"read [/coordd/locks/, /coordd/locks0)", "read [/coordd/semaphores/, /coordd/semaphores0)",
		},
	} {
		builtIn, ok := builtInRole(name)
		got := describePermits(builtIn.permissions)
		for i := range got {
			got[i], _, _ = strings.Cut(got[i], " (prefix")
		}
		if !ok || !slices.Equal(got, want) {
			t.Errorf("the role %s has %q, want %q", name, got, want)
		}
	}
	for _, name := range []string{"", "root", "app", "app:x", "prefix:", "locks:x", "reboots:", "reboots:locksmith"} {
		if _, ok := builtInRole(name); ok {
			t.Errorf("%q counts as a built-in role", name)
		}
	}
}
