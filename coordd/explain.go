package coordd

import (
	"cmp"
	"errors"
	"fmt"

	"github.com/coordd/coordd/coordd/damage"
	"github.com/coordd/coordd/coordd/datadir"
	"github.com/coordd/coordd/coordd/disk"
	"github.com/coordd/coordd/coordd/raftnode"
)

// explain returns the damage in the data, or err if there is none: err may have another cause. It
// closes the log and the store.
func (s *storage) explain(cfg *Config, err error) error {
	_ = s.release() // they were only read
	return cmp.Or(examined(cfg), err)
}

// examined returns an error that describes the damage in the data, or nil if there is none.
func examined(cfg *Config) error {
	report, err := damage.Examine(cfg.layout())
	if err != nil {
		return fmt.Errorf("coordd: %w", err)
	}
	if found := report.Err(); found != nil {
		return fmt.Errorf("coordd: %w", found)
	}
	return nil
}

// voidLog records durably that the log of member must not be used again.
func voidLog(cfg *Config, member uint64, why string) error {
	under, err := cfg.layout().Rebuild()
	if err != nil {
		return err
	}
	void := &datadir.Rebuild{Lost: member, Replaced: true, LogVoid: true, Why: why}
	if under != nil && under.Replaced { // the rebuild had added this member as a new one
		void.Voter = under.Voter
	}
	return cfg.layout().SaveRebuild(disk.OS(), void)
}

// nodeFailed is called when replication cannot continue.
func (s *Server) nodeFailed(err error) {
	if errors.Is(err, raftnode.ErrForgotten) && s.cfg.joins() && !s.cfg.observes() {
		s.log.Warn("the data of this member are older than what it has confirmed; it becomes an observer", "error", err)
		err = errNewRole
	} else if errors.Is(err, raftnode.ErrForgotten) {
		report := damage.Report{Log: damage.Part{State: damage.Damaged, File: s.cfg.layout().Log(), Offset: -1, Problem: err.Error()}}
		if failed := voidLog(&s.cfg, s.storage.memberID, err.Error()); failed != nil {
			err = errors.Join(err, failed)
		} else {
			err = fmt.Errorf("coordd: %w", report.Err())
		}
	}
	s.failWith(err)
}

// checkRebuild refuses to start in the middle of a rebuild that replaces this member: the old
// member is already removed, or must not run again.
func (s *storage) checkRebuild(cfg *Config) error {
	under, err := cfg.layout().Rebuild()
	if err != nil || under == nil || !under.LogVoid {
		return err
	}
	return examined(cfg)
}
