package main

import (
	"io/fs"
	"os"
)

// chownLike does nothing: a new file inherits the permissions of its folder.
func chownLike(*os.File, fs.FileInfo) error { return nil }
