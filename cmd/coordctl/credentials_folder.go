package main

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/coordd/coordd/recipes/credentials"
)

// pendingFile has the password until the cluster accepts it.
const pendingFile = credentials.PasswordFile + ".pending"

// newFolder is a folder of credentials that is being written.
type newFolder struct {
	dir, user string
	endpoints []string
	cas       []byte
}

// checkOwner fails unless the folder is missing, empty, or that of the user.
func (f *newFolder) checkOwner() error {
	entries, err := os.ReadDir(f.dir)
	if errors.Is(err, fs.ErrNotExist) || err == nil && len(entries) == 0 {
		return nil
	} else if err != nil {
		return err
	}
	if user, _ := os.ReadFile(filepath.Join(f.dir, credentials.UserFile)); strings.TrimSpace(string(user)) != f.user {
		return &advisedError{fmt.Errorf("the folder %s has other files than the credentials of %s", f.dir, f.user), "choose another with --dir"}
	}
	return nil
}

// checkUnused is checkOwner, and also fails if the folder is complete. It returns the password of an attempt that has
// failed, or "".
func (f *newFolder) checkUnused() (pending string, err error) {
	if err := f.checkOwner(); err != nil {
		return "", err
	}
	if _, err := os.Lstat(filepath.Join(f.dir, credentials.PasswordFile)); err == nil {
		return "", &advisedError{fmt.Errorf("the folder %s has credentials already", f.dir),
			fmt.Sprintf("`coordctl credentials renew %s` replaces the password; if the user was deleted, delete the folder too", f.user)}
	}
	password, _ := os.ReadFile(filepath.Join(f.dir, pendingFile)) // without it, no attempt has created the user
	return string(password), nil
}

// begin writes everything, but leaves the password pending.
func (f *newFolder) begin(password string) error {
	if err := os.MkdirAll(filepath.Dir(filepath.Clean(f.dir)), 0o755); err != nil {
		return err
	}
	if err := os.MkdirAll(f.dir, 0o700); err != nil {
		return err
	}
	for _, file := range [][2]string{
		{credentials.UserFile, f.user}, {credentials.EndpointsFile, strings.Join(f.endpoints, ",")},
		{credentials.CAFile, string(f.cas)}, {pendingFile, password},
	} {
		if err := f.write(file[0], file[1]); err != nil {
			return err
		}
	}
	return nil
}

func (f *newFolder) finish(password string) error {
	if err := f.write(credentials.PasswordFile, password); err != nil {
		return err
	}
	return os.Remove(filepath.Join(f.dir, pendingFile))
}

// write keeps the owner and the mode of a file that exists, since a running program may depend on them. It adds no line
// break, which not every reader would remove. It follows no link out of the folder, which may belong to that program.
func (f *newFolder) write(name, content string) error {
	root, err := os.OpenRoot(f.dir)
	if err != nil {
		return err
	}
	defer root.Close()
	file, err := root.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return fmt.Errorf("write to the folder %s: %w", f.dir, err)
	}
	_, err = file.WriteString(content)
	return errors.Join(err, file.Sync(), file.Close())
}
