//go:build applystall

package coordd

import (
	"os"
	"path/filepath"
	"time"

	"github.com/coordd/coordd/coordd/internal/cluster/raftnode"
	"github.com/coordd/coordd/coordd/internal/storage"
	"github.com/coordd/coordd/kvcore"
	"google.golang.org/protobuf/proto"
)

// stateMachine returns a slow state machine for experiments (see e2e/bench). It waits for each
// request as long as the file "slow" in the data directory says, and applies nothing while the file
// "stall" exists. No released binary contains it.
func stateMachine(data *storage.Storage) raftnode.StateMachine {
	return stallingMachine{data.Store, filepath.Join(data.Dir.Data, "slow"), filepath.Join(data.Dir.Data, "stall")}
}

type stallingMachine struct {
	*kvcore.Store
	slow, stall string
}

func (m stallingMachine) Apply(index, term uint64, reqs []proto.Message) []kvcore.Result {
	if text, err := os.ReadFile(m.slow); err == nil {
		d, _ := time.ParseDuration(string(text))
		time.Sleep(d * time.Duration(len(reqs)))
	}
	for {
		if _, err := os.Stat(m.stall); err != nil {
			return m.Store.Apply(index, term, reqs)
		}
		time.Sleep(10 * time.Millisecond)
	}
}
