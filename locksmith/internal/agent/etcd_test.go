//go:build long

package agent

import (
	"testing"

	"github.com/coordd/coordd/e2e/testenv"
)

// TestOnEtcd runs the tests of this package on etcd. It leaves out the long ones that always have a store in memory.
func TestOnEtcd(t *testing.T) {
	testenv.NeedBuilt(t, testenv.Etcd)
	t.Parallel()
	testenv.RunOthers(t, "Explore|Crowd|CostIsFlat|NoBurst|OverloadEnds|ReportComesFirst", "-on-etcd")
}
