package recipes_test

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"runtime"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/coordd/coordd/coordd/coorddtest"
	"github.com/coordd/coordd/e2e/cluster"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/recipes"
)

var onEtcd = flag.Bool("on-etcd", false, "run all tests on the etcd of e2e/peers, also those that otherwise run only on coordd")

// TestMain is outside of package recipes because it imports coordd, which itself imports recipes.
func TestMain(m *testing.M) {
	testenv.SetParallel(2 * runtime.GOMAXPROCS(0))
	flag.Parse()
	recipes.AddStore("coordd", runCoordd)
	recipes.SetCoordd(runCoordd)
	if *onEtcd {
		recipes.AddStore("coordd", runEtcd)
	} else {
		recipes.AddStore("etcd", runEtcd)
	}
	code := m.Run()
	recipes.StopStores()
	if err := goleak.Find(); err != nil && code == 0 {
		fmt.Fprintln(os.Stderr, err)
		code = 1
	}
	os.Exit(code)
}

func runCoordd() (endpoint string, stop func(), err error) {
	dir, err := os.MkdirTemp("", "recipes-test-")
	if err != nil {
		return "", nil, err
	}
	s, err := coorddtest.Run(dir, io.Discard)
	if err != nil {
		return "", nil, errors.Join(err, os.RemoveAll(dir))
	}
	return s.ClientURLs()[0], func() {
		s.Stop()
		os.RemoveAll(dir)
	}, nil
}

func runEtcd() (endpoint string, stop func(), err error) {
	dir, err := os.MkdirTemp("", "recipes-test-")
	if err != nil {
		return "", nil, err
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	c, err := cluster.Start(ctx, cluster.Spec{Program: "../" + testenv.Etcd, Size: 1, Dir: dir})
	if err != nil {
		return "", nil, errors.Join(err, os.RemoveAll(dir))
	}
	return c.Members[0].ClientURL, func() {
		c.Kill()
		os.RemoveAll(dir)
	}, nil
}
