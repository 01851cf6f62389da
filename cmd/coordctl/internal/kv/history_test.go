package kv

import (
	"strings"
	"testing"

	"github.com/coordd/coordd/cmd/coordctl/internal/cli"
	"github.com/coordd/coordd/proto/coordv1"
)

func TestHistoryWarnsOfSharedTime(t *testing.T) {
	t.Parallel()
	for millis, want := range map[[2]int64]bool{{7, 7}: true, {8, 7}: false, {0, 0}: false} {
		var stderr strings.Builder
		warnOfSharedTime(cli.Request{Stderr: &stderr}, []*coordv1.Change{{Revision: 3, TimeMillis: millis[0]}, {Revision: 2, TimeMillis: millis[1]}})
		if strings.Contains(stderr.String(), "revisions 2 and 3 have the same time") != want {
			t.Errorf("changes at %v: the warning is %q", millis, stderr.String())
		}
	}
}
