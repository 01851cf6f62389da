//go:build long

package main

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/internal/experiment"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/recipes"
)

// TestArms runs all arms with few trials each. make prove-locks runs the complete proof.
func TestArms(t *testing.T) {
	bin := testenv.Bin(t)
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	all, dir := arms(8), t.TempDir()
	err := experiment.Run(ctx, func(t *experiment.T) { prove(t, bin, dir, all) })
	if err != nil {
		t.Fatal(err)
	}
	var table strings.Builder
	if !tabulate(&table, all) {
		t.Errorf("not all experiments had the expected result:\n%s", &table)
	}
}

func TestUnexpectedResultsAreReported(t *testing.T) {
	for what, c := range map[string]struct {
		arm      arm
		expected bool
	}{
		"found as expected":    {arm{n: 2, finds: true, violations: 1}, true},
		"none as expected":     {arm{n: 2}, true},
		"no violation found":   {arm{n: 2, finds: true}, false},
		"unexpected violation": {arm{n: 2, violations: 1}, false},
		"no trials":            {arm{}, false},
		"failed to run":        {arm{n: 2, err: context.Canceled}, false},
	} {
		var table strings.Builder
		if got := tabulate(&table, []*arm{&c.arm}); got != c.expected {
			t.Errorf("%s: tabulate returns %t:\n%s", what, got, &table)
		}
	}
}

// TestShortLeases checks that only an expired lease repeats an experiment, and not for ever.
func TestShortLeases(t *testing.T) {
	for _, c := range []struct {
		fails  error
		below  int64 // the experiment fails with shorter leases
		ttls   []int64
		result error
	}{
		{recipes.ErrSessionExpired, 0, []int64{4}, nil},
		{recipes.ErrSessionExpired, 10, []int64{4, 8, 16}, nil},
		{recipes.ErrLeaseGone, 100, []int64{4, 8, 16, 32}, recipes.ErrLeaseGone},
		{recipes.ErrKeyDeleted, 10, []int64{4}, recipes.ErrKeyDeleted},
	} {
		var ttls []int64
		a := arm{run: func(t *experiment.T, _ *stage, _ string, _ int, ttlSeconds int64) int {
			ttls = append(ttls, ttlSeconds)
			if ttlSeconds < c.below {
				t.Check(c.fails)
			}
			return 0
		}}
		_ = experiment.Run(t.Context(), func(t *experiment.T) { a.try(t, nil, "arm") }) // a.err has the result
		if !errors.Is(a.err, c.result) || !slices.Equal(ttls, c.ttls) {
			t.Errorf("%v below %d s: the leases are %v and the error is %v, want %v and %v", c.fails, c.below, ttls, a.err, c.ttls, c.result)
		}
	}
}
