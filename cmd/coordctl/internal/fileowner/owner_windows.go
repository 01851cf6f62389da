package fileowner

import (
	"io/fs"
	"os"
)

// ChownLike does nothing: a new file inherits the permissions of its folder.
func ChownLike(*os.File, fs.FileInfo) error { return nil }

// Of returns the zero Account. Windows has no root, so coordctl hands over no files there.
func Of(fs.FileInfo) Account { return Account{} }

// HasHardLinks reports false, for the same reason.
func HasHardLinks(fs.FileInfo) bool { return false }
