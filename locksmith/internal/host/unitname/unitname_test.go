package unitname

import "testing"

func TestFull(t *testing.T) {
	for name, want := range map[string]string{
		"nginx": "nginx.service", "nginx.service": "nginx.service", "a.b": "a.b.service", "worker@1": "worker@1.service",
		"dbus.socket": "dbus.socket", "multi-user.target": "multi-user.target",
	} {
		if got := Full(name); got != want {
			t.Errorf("Full(%s) = %s, want %s", name, got, want)
		}
	}
}
