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

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/goleak"

	"github.com/coordd/coordd/coordd/coorddtest"
	"github.com/coordd/coordd/e2e/cluster"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/admin"
)

var onEtcd = flag.Bool("on-etcd", false, "run all tests on the etcd of e2e/peers, also those that otherwise run only on coordd")

// TestMain is outside of package recipes because it imports coordd, which itself imports recipes.
func TestMain(m *testing.M) {
	testenv.SetParallel(2 * runtime.GOMAXPROCS(0))
	flag.Parse()
	setTools()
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

// setTools gives the tests in package recipes the calls of package admin.
func setTools() {
	tools := &recipes.Tools
	tools.Break, tools.BumpEpoch, tools.ReadEpoch = admin.Break, admin.BumpEpoch, admin.ReadEpoch
	tools.KeyPrefixes, tools.EtcdLockKeys, tools.Kinds = admin.KeyPrefixes, admin.EtcdLockKeys, admin.Kinds
	tools.RetryJob, tools.CancelJob, tools.RefuseJob, tools.ErrNoRun = admin.RetryJob, admin.CancelJob, admin.RefuseJob, admin.ErrNoRun

	convert := func(listings []admin.Listing) (all []recipes.Listing) {
		for _, l := range listings {
			all = append(all, recipes.Listing(l))
		}
		return all
	}
	tools.List = func(ctx context.Context, kv clientv3.KV, prefix string) ([]recipes.Listing, error) {
		listings, err := admin.List(ctx, kv, prefix)
		return convert(listings), err
	}
	tools.ListNames = func(ctx context.Context, c *clientv3.Client, kinds []recipes.Kind, names []string) (all []recipes.KindListing, err error) {
		listed, err := admin.ListNames(ctx, c, kinds, names)
		for _, of := range listed {
			all = append(all, recipes.KindListing{Kind: of.Kind, Listings: convert(of.Listings), Covers: of.Covers})
		}
		return all, err
	}
}
