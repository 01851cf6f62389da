//go:build !applystall

package coordd

import (
	"github.com/coordd/coordd/coordd/raftnode"
	"github.com/coordd/coordd/coordd/storage"
)

// stateMachine returns the state machine that applies the log's entries.
func stateMachine(data *storage.Storage) raftnode.StateMachine { return data.Store }
