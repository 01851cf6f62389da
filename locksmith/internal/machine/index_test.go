package machine

import "testing"

func TestIndex(t *testing.T) {
	x := Index[int]{}
	for i, name := range []string{"a", "clone", "clone.example.com", "a"} {
		x.Set(Identity{ID: "1", Hostname: name}, i+1)
	}
	for name, want := range map[string]int{"A.example.com": 4, "clone": 2, "clone.example.com": 3, "other": 0} {
		if got := x.Get(Identity{ID: "1", Hostname: name}); got != want {
			t.Errorf("%s has %d, want %d", name, got, want)
		}
	}
	x.DeleteFunc(func(int) bool { return true })
	if len(x) != 0 {
		t.Errorf("left are %v", x)
	}
}
