package setting

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
)

// Script returns what an editor for Windows has done to the script that a command runs, or nil. The kernel and the shell
// report only the effects, such as "no such file or directory".
func Script(argv []string) error {
	path, _ := exec.LookPath(argv[0]) // a missing program has no text to read
	byShell := len(argv) > 1 && slices.Contains([]string{"sh", "bash", "dash"}, filepath.Base(path))
	if byShell {
		path = argv[1]
	}
	if info, err := os.Stat(path); err != nil || !info.Mode().IsRegular() {
		return nil
	}
	file, err := os.Open(path)
	if err != nil {
		return nil
	}
	defer file.Close()
	start, _ := io.ReadAll(io.LimitReader(file, 1024)) // what was read is enough
	first, _, _ := bytes.Cut(start, []byte("\n"))
	switch {
	case bytes.HasPrefix(first, []byte("\ufeff#!")):
		return fmt.Errorf("%s begins with a byte-order mark: save it as UTF-8 without one", path)
	case bytes.HasSuffix(first, []byte("\r")) && (byShell || bytes.HasPrefix(first, []byte("#!"))):
		return fmt.Errorf("%s has Windows line ends (CRLF): save it with LF, or run dos2unix on it", path)
	}
	return nil
}
