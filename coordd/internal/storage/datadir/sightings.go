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

const sightingsName = "sightings"

func (l Layout) sightings() string { return filepath.Join(l.Member(), sightingsName) }

// Sightings returns what was saved or marked, or the zero Sightings.
func (l Layout) Sightings(files disk.FS) (Sightings, error) { return SightingsIn(files, l.Member()) }

// SightingsIn is [Layout.Sightings] for the directory of a member under any name.
func SightingsIn(files disk.FS, dir string) (Sightings, error) {
	var s Sightings
	path := filepath.Join(dir, sightingsName)
	err := disk.ReadFile(files, path, func(r *io.SectionReader) error { return json.NewDecoder(r).Decode(&s) })
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return Sightings{}, fmt.Errorf("datadir: read %s: %w", path, err)
	}
	marks, err := namesWithPrefix(files, dir, markPrefix)
	if err != nil {
		return Sightings{}, err
	}
	for _, name := range marks {
		if err := s.addMark(name); err != nil {
			return Sightings{}, fmt.Errorf("datadir: read the name of %s: %w", filepath.Join(dir, name), err)
		}
	}
	return s, nil
}

// SaveSightings makes s durable, in place of what was saved or marked. If s forbids nothing, no file remains.
func (l Layout) SaveSightings(files disk.FS, s Sightings) error {
	if err := l.writeSightings(files, s); err != nil {
		return err
	}
	return l.removeMarks(files)
}

func (l Layout) writeSightings(files disk.FS, s Sightings) error {
	if len(s.Seen) == 0 && !s.StaleMovedTo && s.RefusedForce == nil {
		return l.remove(files, l.sightings())
	}
	data, err := json.Marshal(s)
	if err != nil {
		return fmt.Errorf("datadir: write %s: %w", l.sightings(), err)
	}
	return save(files, l.sightings(), data)
}
