package coordd

import (
	"os"

	"github.com/coordd/coordd/coordd/internal/storage/disk"
	"github.com/coordd/coordd/coordd/internal/storage/wal"
)

// HasData reports whether the machine has the log of a member or the copy of an observer. If not, Start creates them.
func (c *Config) HasData() (bool, error) {
	if c.observes() {
		_, err := os.Stat(c.layout().Copies())
		return err == nil && !c.inMemory(), nil
	}

	observer, err := c.layout().Observer(disk.OS())
	if err != nil {
		return false, c.layout().AdviseAccess(err)
	}
	if observer.Cluster != 0 {
		return true, nil
	}

	exists, err := wal.Exists(disk.OS(), c.layout().Log())
	if err != nil {
		return false, c.layout().AdviseAccess(err)
	}
	return exists, nil
}

// NestedData returns the data directories that are inside this member's own, where Start does not look.
func (c *Config) NestedData() []string { return c.layout().Nested() }
