package coordd

import (
	"errors"
	"testing"
)

func TestBuffersFitTheMemoryLimit(t *testing.T) {
	cfg := Defaults()
	unlimited := cfg.budget()
	for _, cfg.MemoryLimit = range []int64{MinMemoryLimit, 128 << 20, 1 << 30} {
		b := cfg.budget()
		all := b.raft.Cache + b.raft.ObserverLog + b.raft.Waiting + b.raft.Uncommitted + b.raft.Inflight + b.raft.Unflushed +
			b.store.RecentBytes + b.unfinished + b.unsent + 3*b.json
		if err := cfg.Validate(); err != nil || int64(all) > cfg.MemoryLimit {
			t.Errorf("with a limit of %d bytes: buffers of %d bytes, error %v", cfg.MemoryLimit, all, err)
		}
	}
	if cfg.MemoryLimit = 1 << 40; cfg.budget() != unlimited {
		t.Errorf("a large limit gives %+v, none gives %+v", cfg.budget(), unlimited)
	}
	for _, cfg.MemoryLimit = range []int64{-1, 128, MinMemoryLimit - 1} {
		if err := cfg.Validate(); !errors.Is(err, ErrConfig) {
			t.Errorf("a limit of %d bytes: error %v, want ErrConfig", cfg.MemoryLimit, err)
		}
	}
}
