package datadir

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"

	"github.com/coordd/coordd/coordd/internal/storage/disk"
)

// Rebuild describes an unfinished rebuild of a member from the other members. It is on disk
// from before the first change that others see until the last step is done.
type Rebuild struct {
	// Lost is the member whose data were damaged.
	Lost uint64 `json:"lost"`
	// Replaced says that a member with a new id replaces Lost. Otherwise Lost keeps its id, gets a
	// new store, and its alarm CORRUPT must be disarmed.
	Replaced bool `json:"anew"`
	// LogVoid says that the log of Lost must not be used, even if it looks intact.
	LogVoid bool `json:"logVoid"`
	// Voter says that the new member must become a voter.
	Voter bool `json:"voter"`
	// Why says what was damaged, as text for the operator.
	Why string `json:"why"`
	// PeerURLs are the peer URLs of Lost, and also of the new member.
	PeerURLs []string `json:"peerURLs,omitempty"`
}

// Rebuild returns the unfinished rebuild, nil if there is none.
func (l Layout) Rebuild(files disk.FS) (*Rebuild, error) {
	var data []byte
	err := disk.ReadFile(files, l.Rebuilding(), func(r *io.SectionReader) (err error) {
		data, err = io.ReadAll(r)
		return err
	})
	return l.decodeRebuild(data, err)
}

// InspectRebuild is Rebuild for a directory that may be read-only.
func (l Layout) InspectRebuild() (*Rebuild, error) {
	return l.decodeRebuild(os.ReadFile(l.Rebuilding()))
}

func (l Layout) decodeRebuild(data []byte, err error) (*Rebuild, error) {
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	r := new(Rebuild)
	if err == nil {
		err = json.Unmarshal(data, r)
	}
	if err != nil {
		return nil, fmt.Errorf("datadir: read %s: %w", l.Rebuilding(), err)
	}
	return r, nil
}

// SaveRebuild makes r durable. The member's directory must exist.
func (l Layout) SaveRebuild(files disk.FS, r *Rebuild) error {
	data, _ := json.Marshal(r) // cannot fail for these types
	return save(files, l.Rebuilding(), data)
}

// EndRebuild removes the record of a rebuild; it is no error if there is none.
func (l Layout) EndRebuild(files disk.FS) error { return l.remove(files, l.Rebuilding()) }
