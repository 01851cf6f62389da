//go:build !applystall

package coordd

import (
	"github.com/coordd/coordd/coordd/internal/cluster/raftnode"
	"github.com/coordd/coordd/coordd/internal/storage"
)

// stateMachine returns the state machine that applies the log's entries.
func stateMachine(data *storage.Storage) raftnode.StateMachine { return data.Store }
