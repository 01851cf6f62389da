package datadir

import (
	"path/filepath"

	"github.com/coordd/coordd/coordd/internal/storage/disk"
)

// Protected returns the path of an empty file that exists once the machine has been part of a cluster that uses a secret.
// It lies beside the data, so it goes when they go.
func (l Layout) Protected(observes bool) string {
	if observes {
		return filepath.Join(l.Copies(), "protected")
	}
	return filepath.Join(l.Member(), "protected")
}

// MarkProtected creates that file, durably.
func (l Layout) MarkProtected(files disk.FS, observes bool) error {
	return save(files, l.Protected(observes), nil)
}
