package disk

import "golang.org/x/sys/unix"

// WithoutReadahead returns a file system from whose existing files the kernel reads only what is asked for. Use it for a
// file that gets small writes later: readahead caches it in pieces of up to 2 MiB, and a write makes a whole piece dirty.
func WithoutReadahead(fsys FS) FS { return withoutReadahead{fsys} }

type withoutReadahead struct{ FS }

func (w withoutReadahead) Open(name string) (File, error) {
	file, err := w.FS.Open(name)
	if f, ok := file.(osFile); ok {
		_ = unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_RANDOM) // only a hint
	}
	return file, err
}
