//go:build !linux

package disk

// WithoutReadahead has an effect only on Linux.
func WithoutReadahead(fsys FS) FS { return fsys }
