package reserved

import (
	"strings"
	"testing"
)

func TestShapesAgreeWithTheTable(t *testing.T) {
	for _, e := range Table(Locksmith) {
		key := []byte(strings.Replace(e.Keys, "*", "web", 1))
		if got := IsCoordination(key, nil); got != e.UndoSkips || MayBeCoordination(key) != got {
			t.Errorf("IsCoordination(%q) = %t, want %t, as MayBeCoordination", key, got, e.UndoSkips)
		}
	}
}

func BenchmarkMayBeCoordination(b *testing.B) {
	key := []byte("/registry/configmaps/kube-system/extension-apiserver-authentication")
	for b.Loop() {
		MayBeCoordination(key)
	}
}
