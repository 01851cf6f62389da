package slots

import (
	"context"
	"errors"
	"os"
	"testing"
	"time"

	"github.com/coordd/coordd/coordd/coorddtest"
	"github.com/coordd/coordd/e2e/cluster"
	"github.com/coordd/coordd/e2e/testenv"
)

// onEachStore runs a test on coordd and on etcd.
func onEachStore(t *testing.T, test func(t *testing.T, endpoint string)) {
	t.Run("coordd", func(t *testing.T) { test(t, coorddtest.Start(t)) })
	t.Run("etcd", func(t *testing.T) { test(t, startEtcd(t)) })
}

func startEtcd(t *testing.T) (endpoint string) {
	t.Helper()
	etcd := testenv.NeedBuilt(t, testenv.Etcd)
	dir, err := os.MkdirTemp("", "slots-test-")
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	c, err := cluster.Start(ctx, cluster.Spec{Program: etcd, Size: 1, Dir: dir, Plain: true})
	if err != nil {
		t.Fatal(errors.Join(err, os.RemoveAll(dir)))
	}
	t.Cleanup(func() { c.Kill(); os.RemoveAll(dir) })
	return c.Members[0].ClientURL
}
