//go:build long

package main

import "testing"

func TestCostMayGrowWithLogarithm(t *testing.T) {
	for n, want := range map[int]string{100: "≤ 2 × coordd, 10 keys", 1000: "≤ 3 × coordd, 10 keys"} {
		w := growing("%s keys", 10, n, logarithm(10, n), nil)
		if got := w.targets[0].String(); got != want {
			t.Errorf("the target of %s is %s, want %s", w.Name, got, want)
		}
	}
	if first := growing("%s keys", 10, 10, 1, nil); first.targets != nil {
		t.Errorf("%s is compared with itself", first.Name)
	}
}
