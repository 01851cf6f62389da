package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/cmd/internal/diagnose"
	"github.com/coordd/coordd/coordd/secret"
	"github.com/coordd/coordd/locksmith/setting"
	"github.com/coordd/coordd/proto/storeerr"
	"github.com/coordd/coordd/recipes/connection"
	"github.com/coordd/coordd/recipes/credentials"
)

// discover completes the endpoints, and finds the secret of a member. Offline commands need neither.
func (r request) discover() error {
	if !r.namesAccess() {
		r.folder = os.Getenv(credentials.Variable)
		r.folderFromEnv = r.folder != ""
	}
	if r.folder != "" && !r.changed("endpoints") {
		folder, err := credentials.Read(r.folder)
		if err != nil {
			return badArguments("--%w", err) // it begins with "credentials"
		}
		r.endpoints = folder.Endpoints
	}
	if err := r.discoverSRV(); err != nil {
		return err
	}
	if !r.isProtected() && !r.hasTLSFlags() && !setting.HasPlain(r.endpoints) && setting.IsReadable(secret.DefaultFile) &&
		!awaitsSecret(r.ctx, r.endpoints, secret.DefaultFile, packagedMemberDir) {
		r.secretFile = secret.DefaultFile
	}
	return nil
}

// folderOrigin continues the advice on a failed connection if the command line does not show the folder.
func (s *session) folderOrigin() string {
	if !s.folderFromEnv {
		return ""
	}
	return fmt.Sprintf("; coordctl uses the folder %s, because %s names it", s.folder, credentials.Variable)
}

// namesAccess reports whether a flag, or its variable, says as whom to call, or rules out TLS.
func (r request) namesAccess() bool {
	return r.isProtected() || r.hasTLSFlags() || setting.HasPlain(r.endpoints) || r.user != "" || r.token != ""
}

const packagedMemberDir = "/var/lib/coordd/member"

// awaitsSecret reports whether the secret is there for a move, and an endpoint does not have it yet. Only a machine whose
// member has never been protected asks that: no other ever falls back from TLS.
func awaitsSecret(ctx context.Context, endpoints []string, file, memberDir string) bool {
	if _, err := os.Stat(filepath.Join(memberDir, "protected")); !errors.Is(err, fs.ErrNotExist) || !setting.IsReadable(memberDir) {
		return false
	}
	secure, err := secret.ClientConfig(file)
	if err != nil {
		return false
	}
	plain, _ := diagnose.ProbeAll(ctx, endpoints, nil)
	protected, _ := diagnose.ProbeAll(ctx, plain, secure)
	return len(protected) < len(plain)
}

// isProtected reports whether the session is for a cluster with a secret.
func (s *session) isProtected() bool { return s.folder != "" || s.secretFile != "" }

func (s *session) hasTLSFlags() bool {
	return s.secure != clientv3.SecureConfig{InsecureTransport: true}
}

// identity returns who the flags say that the caller is.
func (s *session) identity() connection.Identity {
	return connection.Identity{
		Folder: s.folder, Secret: secret.Access(s.secretFile), User: s.user, Password: s.password, Token: s.token,
		TLS: connection.TLS{
			Enabled: !s.secure.InsecureTransport, CAFile: s.secure.Cacert, CertFile: s.secure.Cert, KeyFile: s.secure.Key,
			ServerName: s.secure.ServerName, InsecureSkipVerify: s.secure.InsecureSkipVerify,
		},
	}
}

// blameFlags names the flags that have caused an error of connection.Configure.
func (s *session) blameFlags(err error) error {
	switch {
	case errors.Is(err, connection.ErrNeedsKeyPair):
		return badArguments("give both --cert and --key, or neither")
	case errors.Is(err, connection.ErrNeedsTLS):
		return badArguments("--credentials and --secret-file need TLS: write https:// in --endpoints")
	case errors.Is(err, connection.ErrNeedsUser):
		return badArguments("--password needs --user")
	case errors.Is(err, connection.ErrConflict) && s.folder != "" && s.secretFile != "":
		return badArguments("give either --credentials or --secret-file")
	case errors.Is(err, connection.ErrConflict):
		return badArguments("--credentials and --secret-file exclude --cacert, --cert, --key and --insecure-skip-tls-verify")
	case s.folder != "":
		return badArguments("--%w", err) // it begins with "credentials"
	case s.secretFile != "":
		return badArguments("--secret-file: %w", err)
	}
	flags := map[string]string{s.secure.Cert: "--cert", s.secure.Key: "--key", s.secure.Cacert: "--cacert"}
	if unread, ok := errors.AsType[*fs.PathError](err); ok && flags[unread.Path] != "" {
		return badArguments("%s: %w", flags[unread.Path], unread)
	}
	return badArguments("--cert, --key, --cacert: %w", err)
}

// explainRefusal names the grant for a refused command, and replaces advice that does not fit a cluster with a secret.
func (r request) explainRefusal(err error) error {
	if _, explained := errors.AsType[*advisedError](err); explained {
		return err
	}
	if storeerr.Is(err, rpctypes.ErrPermissionDenied) {
		if advice := r.adviseOnDeniedLock(); advice != "" {
			return &advisedError{err, advice + r.endedCertificateAdvice()}
		}
		whom := "this user"
		if r.folder != "" && r.user == "" {
			whom = "the user in " + r.folder
		}
		return &advisedError{err, fmt.Sprintf("no role of %s permits it; %s", whom, r.adviseOnDenied()) + r.endedCertificateAdvice()}
	}
	switch {
	case !r.isProtected():
	case storeerr.Is(err, rpctypes.ErrUserEmpty):
		return &advisedError{err, "users are off, so only the holder of the secret is served; run `coordctl auth enable` on a member"}
	case r.folder == "" || r.user != "":
	case storeerr.Is(err, rpctypes.ErrAuthFailed):
		advice := fmt.Sprintf("the user was deleted, or its password has changed; if %s has the new one, run the command again, "+
			"and otherwise `coordctl credentials new` or `renew` on a member", r.folder)
		return &advisedError{err, cmp.Or(pendingAdvice(r.folder), advice) + r.folderOrigin()}
	}
	return err
}
