package play

import (
	"bufio"
	"bytes"
	"net"
	"testing"
)

// TestLinkForwardsAfterTheTap checks that a member gets bytes only when their reader has asked for more.
func TestLinkForwardsAfterTheTap(t *testing.T) {
	caller, accepted := net.Pipe()
	go func() {
		defer caller.Close()
		_, _ = caller.Write([]byte("a\n")) // the read reports a failure
	}()
	var member bytes.Buffer
	p, direction := &Playground{sent: map[pair]int{}}, pair{"n1", "n2"}
	in := bufio.NewReader(&link{p: p, ctx: t.Context(), pair: direction, caller: accepted, target: &member})
	if line, err := in.ReadString('\n'); line != "a\n" || err != nil || member.Len() > 0 {
		t.Errorf("the tap read %q, %v, and the member has %q; want the line, and nothing yet", line, err, &member)
	}
	if _, err := in.ReadByte(); err == nil || member.String() != "a\n" || p.sent[direction] != 2 {
		t.Errorf("at the end (%v), the member has %q, counted as %v", err, &member, p.sent)
	}
}

// TestUnknownCaller checks that a connection waits for the name of its caller only if a cut may apply to it.
func TestUnknownCaller(t *testing.T) {
	p := &Playground{faults: map[pair]fault{{"n1", "n2"}: cut}}
	for direction, want := range map[pair]fault{{"", "n2"}: cut, {"", "n3"}: intact, {"n3", "n2"}: intact} {
		if got := (&link{p: p, pair: direction}).fault(); got != want {
			t.Errorf("the fault of %+v is %q, want %q", direction, got, want)
		}
	}
}
