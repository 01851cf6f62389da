package credentials

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/coordd/coordd/cmd/coordctl/internal/credentials/credfile"
	"github.com/coordd/coordd/cmd/coordctl/internal/exit"
	"github.com/coordd/coordd/cmd/coordctl/internal/fileowner"
	"github.com/coordd/coordd/recipes/credentials"
	"github.com/coordd/coordd/recipes/input"
)

// newFolder is a folder of credentials that is being written.
type newFolder struct {
	dir, user string
	endpoints []string
	cas       []byte

	keepsEndpoints bool // its file stays as it is
}

// checkOwner fails unless the folder is missing, empty, or that of the user.
func (f *newFolder) checkOwner() error {
	entries, err := os.ReadDir(f.dir)
	if errors.Is(err, fs.ErrNotExist) || err == nil && len(entries) == 0 {
		return nil
	} else if err != nil {
		return err
	}
	content, err := input.ReadFile(filepath.Join(f.dir, credentials.UserFile), input.MaxTextBytes)
	if err == nil && len(content) == 0 && len(entries) == 1 { // an attempt has ended in its first write
		return nil
	} else if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}

	user, err := input.Text(content)
	if err == nil && strings.TrimSpace(user) != f.user {
		err = errors.New("it does not have that name")
	}
	if err != nil {
		return exit.WithAdvice(fmt.Errorf("the directory %s has other files than the credentials of %s (file user: %w)", f.dir, f.user, err), "choose another with --dir")
	}
	return nil
}

// hasEndpoints reports whether the folder names endpoints already.
func (f *newFolder) hasEndpoints() bool {
	info, err := os.Stat(filepath.Join(f.dir, credentials.EndpointsFile))
	return err == nil && info.Size() > 0
}

// isComplete reports whether the folder has a password, which is written last.
func (f *newFolder) isComplete() bool {
	_, err := os.Lstat(filepath.Join(f.dir, credentials.PasswordFile))
	return err == nil
}

// readPassword also works in a folder whose other files are damaged.
func (f *newFolder) readPassword() (string, error) {
	folder, err := credentials.Read(f.dir)
	if err == nil {
		return folder.Password, nil
	}

	text, _ := input.Text(credfile.Peek(filepath.Join(f.dir, credentials.PasswordFile))) // an unusable file has no password
	if password := strings.TrimSpace(text); password != "" {
		return password, nil
	}
	return "", err
}

// createAdvice is for a user that does not exist.
func (f *newFolder) createAdvice() string {
	if f.isComplete() {
		return fmt.Sprintf("to create it again, first delete or move the directory %s, and then run `coordctl credentials new %s`", f.dir, input.ShellWord(f.user))
	}
	return fmt.Sprintf("`coordctl credentials new %s` creates it", input.ShellWord(f.user))
}

// checkUnused is checkOwner, and also fails if the folder is complete. It returns the password of an attempt that has
// failed, or "".
func (f *newFolder) checkUnused() (pending string, err error) {
	if err := f.checkOwner(); err != nil {
		return "", err
	}
	if f.isComplete() {
		return "", exit.WithAdvice(fmt.Errorf("the directory %s has credentials already", f.dir),
			fmt.Sprintf("`coordctl credentials renew %s` replaces the password; if the user was deleted, delete the directory %s and run this command again", input.ShellWord(f.user), f.dir))
	}
	password, _ := input.ReadFile(filepath.Join(f.dir, credfile.PendingPassword), input.MaxTextBytes) // without it, no attempt has created the user
	return string(password), nil
}

// begin writes everything, but leaves the password pending. It fails if finish could not replace the password.
func (f *newFolder) begin(password string) error {
	if err := os.MkdirAll(filepath.Dir(filepath.Clean(f.dir)), 0o755); err != nil {
		return err
	}
	if err := os.MkdirAll(f.dir, 0o700); err != nil {
		return err
	}
	if err := f.checkWritable(credentials.PasswordFile); err != nil {
		return err
	}
	for _, file := range [][2]string{
		{credentials.UserFile, f.user}, {credentials.EndpointsFile, strings.Join(f.endpoints, ",")},
		{credentials.CAFile, string(f.cas)}, {credfile.PendingPassword, password},
	} {
		if file[0] == credentials.EndpointsFile && f.keepsEndpoints {
			continue
		}
		if err := f.write(file[0], file[1]); err != nil {
			return err
		}
	}
	return nil
}

// abandon removes the pending password. If the folder was missing before begin, it also removes the other files of begin,
// and then the folder. It fails instead of deleting any further file.
func (f *newFolder) abandon(wasMissing bool) error {
	names := []string{credfile.PendingPassword}
	if wasMissing {
		names = append(names, credentials.CAFile, credentials.EndpointsFile, credentials.UserFile, ".")
	}
	for _, name := range names {
		if err := os.Remove(filepath.Join(f.dir, name)); err != nil {
			return err
		}
	}
	return nil
}

func (f *newFolder) finish(password string) error {
	if err := f.write(credentials.PasswordFile, password); err != nil {
		return err
	}
	return os.Remove(filepath.Join(f.dir, credfile.PendingPassword))
}

// checkWritable fails if a file exists, and write could not open it.
func (f *newFolder) checkWritable(name string) error {
	root, err := os.OpenRoot(f.dir)
	if err != nil {
		return err
	}
	defer root.Close()
	if leadsOut(root, name) {
		return f.linkError(name)
	}
	file, err := root.OpenFile(name, os.O_WRONLY, 0)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return fmt.Errorf("write to the directory %s: %w", f.dir, err)
	}
	return file.Close()
}

// write keeps the owner and the mode of a file that exists, since a running program may depend on them. It adds no line
// break, which not every reader would remove. It writes through no link out of the folder, which may belong to that program.
func (f *newFolder) write(name, content string) error {
	root, err := os.OpenRoot(f.dir)
	if err != nil {
		return err
	}
	defer root.Close()
	if leadsOut(root, name) {
		if hasText(filepath.Join(f.dir, name), content) {
			return nil
		}
		return f.linkError(name)
	}
	file, err := root.OpenFile(name, os.O_WRONLY, 0)
	if errors.Is(err, fs.ErrNotExist) {
		file, err = createInFolder(root, name)
	}
	if err != nil {
		return fmt.Errorf("write to the directory %s: %w", f.dir, err)
	}
	if _, err = file.WriteString(content); err == nil {
		err = file.Truncate(int64(len(content))) // not before, or a full disk or a crash would leave the file empty
	}
	return errors.Join(err, file.Sync(), file.Close())
}

// createInFolder creates a file for those who may read the folder's password, or else for the owner of its file user. If
// the caller may not give the file away, it stays private.
func createInFolder(root *os.Root, name string) (*os.File, error) {
	mode := fs.FileMode(0o600)
	model, err := root.Stat(credentials.PasswordFile)
	if err == nil {
		mode |= model.Mode().Perm()
	} else {
		model, _ = root.Stat(credentials.UserFile) // a new folder has no model
	}
	file, err := root.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err == nil && model != nil && fileowner.ChownLike(file, model) == nil {
		_ = file.Chmod(mode) // some file systems have no modes
	}
	return file, err
}
