package datadir

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path/filepath"

	"github.com/coordd/coordd/coordd/internal/storage/disk"
)

// Address is what a member with --join knows about where it may vote, beyond its record in the store.
type Address struct {
	// Member is whom the rest is about. The directory may belong to another one by now.
	Member uint64 `json:"member"`
	// Proven has the peer URLs at which it has proved that it may vote.
	Proven []string `json:"proven,omitempty"`
	// Displaced says that the cluster has recorded it at another address than its own.
	Displaced bool `json:"displaced,omitempty"`
	// Alone says that it is the only voter, and its list names no other machine.
	Alone bool `json:"alone,omitempty"`
}

func (l Layout) address() string { return filepath.Join(l.Member(), "address") }

// Address returns what was saved for a member, or the zero Address.
func (l Layout) Address(files disk.FS, member uint64) (Address, error) {
	var a Address
	err := disk.ReadFile(files, l.address(), func(r *io.SectionReader) error { return json.NewDecoder(r).Decode(&a) })
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return Address{}, fmt.Errorf("datadir: read %s: %w", l.address(), err)
	}
	if a.Member != member {
		return Address{}, nil
	}
	return a, nil
}

// SaveAddress makes a durable.
func (l Layout) SaveAddress(files disk.FS, a Address) error {
	data, _ := json.Marshal(a) // cannot fail for these types
	return save(files, l.address(), data)
}
