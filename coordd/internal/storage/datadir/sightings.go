package datadir

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path/filepath"

	"github.com/coordd/coordd/coordd/internal/cluster/identity"
	"github.com/coordd/coordd/coordd/internal/storage/disk"
)

// Sightings is what forbids a machine to start a cluster or to vote. Earlier releases ignore its file.
type Sightings struct {
	Seen identity.Sightings `json:"seen,omitempty"`
	// Member and LastIndex identify the log to which Seen applies. Both are 0 for a machine without data.
	Member    uint64 `json:"member,omitempty"`
	LastIndex uint64 `json:"lastIndex,omitempty"`

	// A flag that was set before a sighting is no decision about it. Each of these lasts until a start without its flag.
	StaleMovedTo bool               `json:"staleMovedTo,omitempty"`
	RefusedForce *identity.Sighting `json:"refusedForce,omitempty"` // why --force-new-cluster was refused
}

func (l Layout) sightings() string { return filepath.Join(l.Member(), "sightings") }

// Sightings returns what was saved, or the zero Sightings.
func (l Layout) Sightings(files disk.FS) (Sightings, error) {
	var s Sightings
	err := disk.ReadFile(files, l.sightings(), func(r *io.SectionReader) error { return json.NewDecoder(r).Decode(&s) })
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return Sightings{}, fmt.Errorf("datadir: read %s: %w", l.sightings(), err)
	}
	return s, nil
}

// SaveSightings makes s durable. If s forbids nothing, it removes the file.
func (l Layout) SaveSightings(files disk.FS, s Sightings) error {
	if len(s.Seen) == 0 && !s.StaleMovedTo && s.RefusedForce == nil {
		return l.remove(files, l.sightings())
	}
	data, err := json.Marshal(s)
	if err != nil {
		return fmt.Errorf("datadir: write %s: %w", l.sightings(), err)
	}
	return save(files, l.sightings(), data)
}
