package coordd

import (
	"errors"
	"os"
	"strings"
	"testing"
)

func TestEmptySecretSettingNeedsTheDataOfAnOpenCluster(t *testing.T) {
	t.Parallel()
	emptied := func(cfg Config) Config {
		cfg.EmptySecretSetting = "VARIABLE"
		return cfg
	}
	isRefusal := func(err error) bool {
		return errors.Is(err, ErrConfig) && strings.Contains(err.Error(), "VARIABLE is empty")
	}
	founder, joiner, observer := machine(t, "founder"), machine(t, "joiner"), machine(t, "observer")
	joiner.Join, observer.Observe = founder.ListenPeerURLs, founder.ListenPeerURLs
	inMemory := observer
	inMemory.Name, inMemory.DataDir = "in-memory", ""
	for _, cfg := range []Config{founder, joiner, observer, inMemory} {
		s, err := Start(emptied(cfg), quiet)
		if err == nil {
			s.Stop()
		}
		if files, _ := os.ReadDir(cfg.DataDir); !isRefusal(err) || len(files) > 0 {
			t.Errorf("%s without data: %v; it has created %v", cfg.Name, err, files)
		}
	}

	for _, cfg := range []Config{founder, observer} {
		_, stop := serveUntilCleanup(t, cfg)
		stop()
		if err := Rebuild(t.Context(), emptied(cfg), quiet); !isRefusal(err) {
			t.Errorf("rebuild of %s: %v", cfg.Name, err)
		}
		serveUntilCleanup(t, emptied(cfg))
	}
}
