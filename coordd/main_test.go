package coordd

import (
	"runtime"
	"testing"

	"github.com/coordd/coordd/e2e/testenv"
)

// TestMain runs more tests at a time than there are CPUs: they mostly wait for elections.
func TestMain(m *testing.M) {
	testenv.SetParallel(runtime.GOMAXPROCS(0) + 4)
	m.Run()
}
