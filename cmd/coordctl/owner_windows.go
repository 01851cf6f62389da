package main

import (
	"io/fs"
	"os"
)

// chownLike does nothing: a new file inherits the permissions of its folder.
func chownLike(*os.File, fs.FileInfo) error { return nil }

// Windows has no root, so no handover calls these.

func ownerOf(fs.FileInfo) account   { return account{} }
func hasHardLinks(fs.FileInfo) bool { return false }
