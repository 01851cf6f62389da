package cli

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/cmd/coordctl/internal/credentials/credfile"
	"github.com/coordd/coordd/cmd/coordctl/internal/exit"
	"github.com/coordd/coordd/cmd/internal/diagnose"
	"github.com/coordd/coordd/coordd/secret"
	"github.com/coordd/coordd/locksmith/setting"
	"github.com/coordd/coordd/recipes/connection"
	"github.com/coordd/coordd/recipes/credentials"
)

// discover completes the endpoints, and finds the secret of a member. Offline commands need neither.
func (r Request) discover() error {
	for _, warning := range r.accessWarnings {
		r.Notef("Warning: %s", warning)
	}
	if !r.namesAccess() {
		r.Folder = os.Getenv(credentials.Variable)
		r.folderFromEnv = r.Folder != ""
	}
	if r.Folder != "" && !r.Changed("endpoints") {
		folder, err := credentials.Read(r.Folder)
		if err != nil {
			return exit.BadArguments("--%w", err) // it begins with "credentials"
		}
		r.Addresses = folder.Endpoints
	}
	if err := r.discoverSRV(); err != nil {
		return err
	}
	if !r.IsProtected() && !r.HasTLSFlags() && !setting.HasPlain(r.Addresses) && setting.IsReadable(secret.DefaultFile) &&
		!awaitsSecret(r.Ctx, r.Addresses, secret.DefaultFile, packagedMemberDir) {
		r.SecretFile = secret.DefaultFile
	}
	return nil
}

// folderOrigin continues the advice on a failed connection if the command line does not show the folder.
func (s *Session) folderOrigin() string {
	if !s.folderFromEnv {
		return ""
	}
	return fmt.Sprintf("; coordctl uses the directory %s, because %s names it", s.Folder, credentials.Variable)
}

// namesAccess reports whether a flag, or its variable, says as whom to call, or rules out TLS.
func (r Request) namesAccess() bool {
	return r.IsProtected() || r.HasTLSFlags() || setting.HasPlain(r.Addresses) || r.user != "" || r.token != ""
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

// IsProtected reports whether the session is for a cluster with a secret.
func (s *Session) IsProtected() bool { return s.Folder != "" || s.SecretFile != "" }

// HasTLSFlags reports whether a flag such as --cacert or --cert configures TLS.
func (s *Session) HasTLSFlags() bool {
	return s.secure != clientv3.SecureConfig{InsecureTransport: true}
}

// HasCAFlag reports whether --cacert is set.
func (s *Session) HasCAFlag() bool { return s.secure.Cacert != "" }

// HasLoginFlags reports whether --user, --auth-jwt-token or --cert is set.
func (s *Session) HasLoginFlags() bool { return s.user != "" || s.token != "" || s.secure.Cert != "" }

// identity returns who the flags say that the caller is.
func (s *Session) identity() connection.Identity {
	return connection.Identity{
		Folder: s.Folder, Secret: secret.Access(s.SecretFile), User: s.user, Password: s.password, Token: s.token,
		TLS: connection.TLS{
			Enabled: !s.secure.InsecureTransport, CAFile: s.secure.Cacert, CertFile: s.secure.Cert, KeyFile: s.secure.Key,
			ServerName: s.secure.ServerName, InsecureSkipVerify: s.secure.InsecureSkipVerify,
		},
	}
}

// blameFlags names the flags that have caused an error of connection.Configure.
func (s *Session) blameFlags(err error) error {
	switch {
	case errors.Is(err, connection.ErrNeedsKeyPair):
		return exit.BadArguments("give both --cert and --key, or neither")
	case errors.Is(err, connection.ErrNeedsTLS):
		return exit.BadArguments("--credentials and --secret-file need TLS: write https:// in --endpoints")
	case errors.Is(err, connection.ErrNeedsUser):
		return exit.BadArguments("--password needs --user")
	case errors.Is(err, connection.ErrConflict) && s.Folder != "" && s.SecretFile != "":
		return exit.BadArguments("give either --credentials or --secret-file")
	case errors.Is(err, connection.ErrConflict):
		return exit.BadArguments("--credentials and --secret-file exclude --cacert, --cert, --key and --insecure-skip-tls-verify")
	case s.Folder != "":
		return exit.BadArguments("--%w", err) // it begins with "credentials"
	case s.SecretFile != "":
		return exit.BadArguments("--secret-file: %w", err)
	}
	flags := map[string]string{s.secure.Cert: "--cert", s.secure.Key: "--key", s.secure.Cacert: "--cacert"}
	if unread, ok := errors.AsType[*fs.PathError](err); ok && flags[unread.Path] != "" {
		return exit.BadArguments("%s: %w", flags[unread.Path], unread)
	}
	return exit.BadArguments("--cert, --key, --cacert: %w", err)
}

// certifiedCaller returns the caller's name if a user certificate alone identifies it, and otherwise "".
func (s *Session) certifiedCaller() string {
	if s.user != "" || s.token != "" || s.secure.Cert == "" {
		return ""
	}
	name, _ := credfile.CertifiedUser(credfile.Peek(s.secure.Cert))
	return name
}

// IsLoopback reports whether a host is localhost or a loopback address.
func IsLoopback(host string) bool { return host == "localhost" || net.ParseIP(host).IsLoopback() }
