package credentials

import (
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/coordd/coordd/cmd/coordctl/internal/access"
	"github.com/coordd/coordd/cmd/coordctl/internal/cli"
	"github.com/coordd/coordd/cmd/coordctl/internal/credentials/credfile"
	"github.com/coordd/coordd/cmd/coordctl/internal/exit"
	"github.com/coordd/coordd/proto/storeerr"
	"github.com/coordd/coordd/recipes/credentials"
)

// renew checks the user and the folder before it ends the old password.
func (i *issuer) renew(r cli.Request) error {
	if err := r.Timed(i.checkRenewal); err != nil {
		return err
	}
	password, isNew := rand.Text(), !i.folder.isComplete()
	if err := i.replacePassword(r, password); err != nil {
		return err
	}
	if isNew {
		i.warnOfNewFolder(r)
	}
	if err := r.Timed(func(r cli.Request) error { return access.TryNewPassword(r, i.folder.user, password) }); err != nil {
		return exit.WithAdvice(fmt.Errorf("try the new password: %w", err), "run the command again, while no other command renews this user")
	}
	if err := i.certifier.issue(r, &i.folder, password); err != nil {
		return fmt.Errorf("the directory has the new password, but no valid certificate, so run the command again: %w", err)
	}
	return nil
}

// checkRenewal changes nothing.
func (i *issuer) checkRenewal(r cli.Request) error {
	f := &i.folder
	if err := f.checkOwner(); err != nil {
		return err
	}
	if _, err := r.UserGet(r.Ctx, f.user); storeerr.Is(err, rpctypes.ErrUserNotFound) {
		return exit.WithAdvice(err, "`coordctl user list` shows the users; "+f.createAdvice())
	} else if err != nil {
		return err
	}
	password, err := f.readPassword()
	if err != nil {
		password = rand.Text() // a wrong one also shows whether the user can have any
	}
	isCurrent, err := access.IsCurrentPassword(r, f.user, password)
	if err != nil || !f.keepsEndpoints {
		return err
	}
	present, err := credentials.Read(f.dir)
	if unread, ok := errors.AsType[*fs.PathError](err); ok && unread.Path == filepath.Join(f.dir, credentials.EndpointsFile) {
		return exit.WithAdvice(fmt.Errorf("nothing was changed: %w", unread), "correct that file, or give --client-urls")
	}
	isOfMember := func(url string) bool { return slices.Contains(f.endpoints, url) }
	if present == nil || isCurrent || !f.hasOnlyOtherCAs(i.fingerprints) || slices.ContainsFunc(present.Endpoints, isOfMember) {
		return nil
	}
	return exit.WithAdvice(
		fmt.Errorf("nothing was changed: the directory %s seems to belong to another cluster: its CA, password and endpoints (%s) are unknown here",
			f.dir, strings.Join(present.Endpoints, ",")),
		"run the command against that cluster, or name another directory with --dir; to overwrite this one anyway, give --client-urls")
}

// replacePassword sets the password in the cluster and in the folder.
func (i *issuer) replacePassword(r cli.Request, password string) error {
	f := &i.folder
	pending := filepath.Join(f.dir, credfile.PendingPassword)
	_, err := os.Lstat(filepath.Clean(f.dir))
	wasMissing := errors.Is(err, fs.ErrNotExist)
	if err := f.begin(password); err != nil {
		return err
	}
	if err := r.Timed(func(r cli.Request) error { return setRandomPassword(r, f.user, password) }); err != nil {
		return fmt.Errorf("the old password may have ended, so run the command again: %w", err)
	}
	if !i.usersOn { // then only the attempt reveals a user without a password
		if err := r.Timed(func(r cli.Request) error { return access.TryNewPassword(r, f.user, password) }); errors.Is(err, access.ErrTakesNoPassword) {
			return errors.Join(err, f.abandon(wasMissing))
		}
	}
	if err := f.finish(password); err != nil {
		return fmt.Errorf("the old password has ended, and the new one is in %s: %w", pending, err)
	}
	return nil
}

// warnOfNewFolder is for a renewal that may have run in the wrong directory.
func (i *issuer) warnOfNewFolder(r cli.Request) {
	r.Notef("Warning: found no credentials directory at %s, so this one is new. The old directory of %s and any certificate have ended. "+
		"To update the old directory, run the command again with its path in --dir.", i.folder.dir, i.folder.user)
	if !i.certifier.wanted {
		r.Notef("The new directory has no certificate. To add one, run %s.", i.folder.certifyLine())
	}
}
