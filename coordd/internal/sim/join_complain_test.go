//go:build !race

package sim

import (
	"strings"
	"testing"
	"testing/cryptotest"
	"testing/synctest"
	"time"

	"github.com/coordd/coordd/e2e/must"
)

// TestJoinChecksComplain does what no rule can make up for. The checks of RunJoin must notice it.
func TestJoinChecksComplain(t *testing.T) {
	for want, harm := range map[string]func(*joinWorld){
		"with a copy of its directory": func(w *joinWorld) {
			h := w.voting()[0]
			w.switchOff(h)
			h.install(h.dir.copy())
			w.boot(h)
		},
		"of the disks that had it": func(w *joinWorld) {
			w.blackOut(w.hosts...)
			for _, h := range w.hosts {
				h.dir.files(joinLayout.Data, func(name string, _ []byte) { must.Succeed(h.dir.Remove(name)) })
			}
			w.boot(w.hosts...)
		},
		"of a second cluster": func(w *joinWorld) {
			w.erase(w.hosts...)
			w.boot(w.hosts...)
		},
	} {
		t.Run(want, func(t *testing.T) {
			cryptotest.SetGlobalRandom(t, 1)
			synctest.Test(t, func(t *testing.T) {
				w := newJoinWorld(Options{Seed: 1})
				defer w.end()
				catch[violated](func() {
					w.form()
					harm(w)
					w.pass(3 * time.Minute)
				})
				if !strings.Contains(w.violation, want) {
					t.Errorf("the violation is %q", w.violation)
				}
			})
		})
	}
}
