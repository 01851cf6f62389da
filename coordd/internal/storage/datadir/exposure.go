package datadir

import (
	"encoding/json"
	"io"
	"path/filepath"

	"github.com/coordd/coordd/coordd/internal/storage/disk"
)

// Exposure says which ports of a machine other machines could use without a certificate at its last start.
type Exposure struct {
	Cluster uint64 `json:"cluster"` // whose data they served. The directory may belong to another one by now
	Client  bool   `json:"client"`
	Peer    bool   `json:"peer"`
}

func (l Layout) exposure() string { return filepath.Join(l.Member(), "exposure") }

// Exposure returns what was saved for a cluster. Nothing is known of data that are new, converted, or of an earlier release.
// A damaged file counts as missing, because it must not keep the data from opening.
func (l Layout) Exposure(files disk.FS, cluster uint64) (e Exposure, isKnown bool) {
	err := disk.ReadFile(files, l.exposure(), func(r *io.SectionReader) error { return json.NewDecoder(r).Decode(&e) })
	if err != nil || e.Cluster != cluster {
		return Exposure{}, false
	}
	return e, true
}

// SaveExposure makes e durable.
func (l Layout) SaveExposure(files disk.FS, e Exposure) error {
	data, _ := json.Marshal(e) // cannot fail for these types
	return save(files, l.exposure(), data)
}
