//go:build long

package agent

import (
	"testing"

	"github.com/coordd/coordd/e2e/testenv"
)

// TestOnEtcd runs the tests of this package on etcd. It leaves out the explorations, which take long.
func TestOnEtcd(t *testing.T) {
	testenv.NeedBuilt(t, testenv.Etcd)
	t.Parallel()
	testenv.RunOthers(t, "Explore", "-on-etcd")
}
