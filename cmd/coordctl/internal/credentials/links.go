package credentials

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/coordd/coordd/cmd/coordctl/internal/credentials/credfile"
	"github.com/coordd/coordd/cmd/coordctl/internal/exit"
	"github.com/coordd/coordd/coordd/secret"
	"github.com/coordd/coordd/recipes/credentials"
	"github.com/coordd/coordd/recipes/input"
)

// leadsOut reports whether a file is a symbolic link that root does not follow. Package os does not export that error.
func leadsOut(root *os.Root, name string) bool {
	if _, err := root.Readlink(name); err != nil {
		return false
	}
	_, err := root.Stat(name)
	return err != nil && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, fs.ErrPermission)
}

// linkError says what to do about a link out of the folder whose file needs new content.
func (f *newFolder) linkError(name string) error {
	advice := "replace the link with a copy of its file"
	if name == credentials.CAFile {
		advice = fmt.Sprintf("write the output of `coordctl secret ca %s` to the file that it leads to, or delete the link", secret.DefaultFile)
	}
	return exit.WithAdvice(fmt.Errorf("%s must change, but coordctl does not write through a link out of the directory", filepath.Join(f.dir, name)),
		advice+"; then run the command again")
}

// hasText reports whether a file has a text, apart from white space and a byte-order mark.
func hasText(file, want string) bool {
	text, err := input.Text(credfile.Peek(file))
	return err == nil && slices.Equal(strings.Fields(text), strings.Fields(want))
}
