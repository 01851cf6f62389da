package main

import (
	"context"
	"errors"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/trial"
	"github.com/coordd/coordd/recipes"
)

// TestArms runs all arms with few trials each. make prove-locks runs the complete proof.
func TestArms(t *testing.T) {
	if testing.Short() {
		t.Skip("takes half a minute")
	}
	bin, err := filepath.Abs("../../bin")
	if err != nil {
		t.Fatal(err)
	}
	p := programs{server: filepath.Join(bin, "coordd"), ctl: filepath.Join(bin, "coordctl")}
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	findings, err := prove(ctx, p, t.TempDir(), true, regexp.MustCompile(""))
	if err != nil {
		t.Fatal(err)
	}
	var table strings.Builder
	if !tabulate(&table, findings) {
		t.Errorf("not all experiments had the expected result:\n%s", &table)
	}
}

func TestUnexpectedResultsAreReported(t *testing.T) {
	for what, c := range map[string]struct {
		finding finding
		agrees  bool
	}{
		"found as expected":    {finding{arm: arm{n: 2, found: true}, outcome: outcome{violations: 1}}, true},
		"none as expected":     {finding{arm: arm{n: 2}}, true},
		"no violation found":   {finding{arm: arm{n: 2, found: true}}, false},
		"unexpected violation": {finding{arm: arm{n: 2}, outcome: outcome{violations: 1}}, false},
		"no trials":            {finding{}, false},
		"failed to run":        {finding{arm: arm{n: 2}, err: context.Canceled}, false},
	} {
		if got := c.finding.agrees(); got != c.agrees {
			t.Errorf("%s: agrees() = %t", what, got)
		}
		var table strings.Builder
		if got := tabulate(&table, []finding{c.finding}); got != c.agrees {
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
		{recipes.ErrLeaseGone, 100, []int64{4, 8, 16, 32}, errTooSlow},
		{recipes.ErrKeyDeleted, 10, []int64{4}, recipes.ErrKeyDeleted},
	} {
		var ttls []int64
		run := withShortLeases(func(t *trial.T, _ *stage, _ string, _ int, ttlSeconds int64) outcome {
			if ttls = append(ttls, ttlSeconds); ttlSeconds < c.below {
				t.Check(inTime(c.fails))
			}
			return outcome{}
		})
		err := trial.Run(t.Context(), func(t *trial.T) { run(t, nil, "arm", 1) })
		if !errors.Is(err, c.result) || !slices.Equal(ttls, c.ttls) {
			t.Errorf("%v below %d s: the leases are %v and the error is %v, want %v and %v", c.fails, c.below, ttls, err, c.ttls, c.result)
		}
	}
}
