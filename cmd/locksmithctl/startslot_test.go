package main

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/coordtest"
)

// invocation returns ids that differ in the first half, as random ones do.
func invocation(n int) string { return fmt.Sprintf("%016x%016x", 0xf000_0000_0000_0000+uint64(n), n) }

// start takes a slot for the n-th start.
func start(ctx context.Context, client *clientv3.Client, n int, limit int64) error {
	return acquireStart(ctx, client, "java", time.Minute, recipes.SemaphoreOptions{Attempt: invocation(n), Limit: limit, Reason: "start"})
}

func TestStartSlots(t *testing.T) {
	for name, test := range map[string]func(*testing.T, *clientv3.Client){
		"no more than the limit, in turn": testLimit,
		"repeated calls":                  testRepeats,
		"a crash":                         testCrash,
		"timeout":                         testTimeout,
		"no limit":                        testNoLimit,
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { test(t, coordtest.Start(t).NewClient(t).Client) })
		})
	}
}

func testLimit(t *testing.T, client *clientv3.Client) {
	for n := range 2 {
		if err := start(t.Context(), client, n, 2); err != nil {
			t.Fatal(err)
		}
	}
	var has atomic.Bool
	done := make(chan error)
	go func() {
		err := start(t.Context(), client, 2, 2)
		has.Store(true)
		done <- err
	}()
	time.Sleep(30 * time.Second)
	if has.Load() {
		t.Error("three units hold a slot, but the limit is two")
	}
	if err := releaseStart(t.Context(), client, invocation(1)); err != nil {
		t.Fatal(err)
	}
	if err := <-done; err != nil {
		t.Fatal(err)
	}
}

func testRepeats(t *testing.T, client *clientv3.Client) {
	for range 3 { // the repeats take no further slot
		if err := start(t.Context(), client, 1, 2); err != nil {
			t.Fatal(err)
		}
	}
	if err := start(t.Context(), client, 2, 2); err != nil {
		t.Fatal(err)
	}
	for range 2 {
		if err := releaseStart(t.Context(), client, invocation(1)); err != nil {
			t.Fatal(err)
		}
	}
	if err := start(t.Context(), client, 3, 2); err != nil {
		t.Fatal(err)
	}
}

// testCrash: an unreleased slot lasts for its whole TTL, and then expires.
func testCrash(t *testing.T, client *clientv3.Client) {
	if err := start(t.Context(), client, 1, 1); err != nil {
		t.Fatal(err)
	}
	begin := time.Now()
	if err := start(t.Context(), client, 2, 2); err != nil {
		t.Fatal(err)
	}
	if took := time.Since(begin); took < time.Minute || took > 2*time.Minute {
		t.Errorf("a slot with a TTL of one minute lasted for %v", took)
	}
}

func testTimeout(t *testing.T, client *clientv3.Client) {
	if err := start(t.Context(), client, 1, 1); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	if err := start(ctx, client, 2, 2); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("Acquire returned %v, want DeadlineExceeded", err)
	}
	if err := releaseStart(t.Context(), client, invocation(1)); err != nil {
		t.Fatal(err)
	}
	begin := time.Now()
	if err := start(t.Context(), client, 3, 2); err != nil || time.Since(begin) > time.Second {
		t.Errorf("the cancelled attempt still blocks the queue: %v after %v", err, time.Since(begin))
	}
}

func testNoLimit(t *testing.T, client *clientv3.Client) {
	if err := start(t.Context(), client, 1, 0); !errors.Is(err, recipes.ErrNoLimit) {
		t.Errorf("Acquire without a limit returned %v, want ErrNoLimit", err)
	}
}

func TestInvocation(t *testing.T) {
	for _, bad := range []string{"", "1", strings.Repeat("x", 32), strings.Repeat("0", 32), strings.Repeat("a", 34)} {
		if id, err := leaseOf(bad); err == nil {
			t.Errorf("lease(%q) = %x, want an error", bad, id)
		}
	}
	if id, err := leaseOf(strings.Repeat("f", 32)); err != nil || id != 0x7fffffffffffffff {
		t.Errorf("the lease of an id of f digits is %x, %v", id, err)
	}
}
