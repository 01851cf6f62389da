package credentials

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"

	"github.com/coordd/coordd/coordd/secret"
)

func newKeyring(t *testing.T) *secret.Keyring {
	t.Helper()
	k, err := secret.Parse([]byte(secret.New()))
	if err != nil {
		t.Fatal(err)
	}
	return k
}

func write(t *testing.T, dir, name, content string) {
	t.Helper()
	if err := os.WriteFile(filepath.Join(dir, name), []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
}

// newFolder returns a folder as editors may leave it.
func newFolder(t *testing.T, k *secret.Keyring) string {
	t.Helper()
	dir := t.TempDir()
	write(t, dir, UserFile, "\ufeffshop\r\n")
	write(t, dir, PasswordFile, "hunter2\n")
	write(t, dir, EndpointsFile, "https://a:1, https://[::1]:2\nhttps://c:3/\n")
	write(t, dir, CAFile, string(k.ClientCAsPEM()))
	return dir
}

func TestRead(t *testing.T) {
	f, err := Read(newFolder(t, newKeyring(t)))
	if err != nil {
		t.Fatal(err)
	}
	if f.User != "shop" || f.Password != "hunter2" || !slices.Equal(f.Endpoints, []string{"https://a:1", "https://[::1]:2", "https://c:3"}) {
		t.Errorf("got %#v", f)
	}
	if shown := fmt.Sprintf("%v %+v", f, f); strings.Contains(shown, "hunter2") {
		t.Errorf("printing shows the password: %s", shown)
	}
}

func TestReadRefusesHugeFilesAndNoName(t *testing.T) {
	k := newKeyring(t)
	dir := newFolder(t, k)
	write(t, dir, PasswordFile, strings.Repeat("a", maxFileBytes+1))
	if _, err := Read(dir); err == nil || !strings.Contains(err.Error(), "password: it must be a regular file of at most") {
		t.Errorf("a huge password: %v", err)
	}
	t.Chdir(newFolder(t, k))
	if _, err := Read(""); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("an empty name: %v", err)
	}
}

func TestEachConnectionReadsTheCAs(t *testing.T) {
	old, next := newKeyring(t), newKeyring(t)
	dir := newFolder(t, old)
	f, err := Read(dir)
	if err != nil {
		t.Fatal(err)
	}
	secure := f.Config().TLS
	accepts := func(cert tls.Certificate, err error) bool {
		if err != nil {
			t.Fatal(err)
		}
		leaf, err := x509.ParseCertificate(cert.Certificate[0])
		return err == nil && secure.VerifyConnection(tls.ConnectionState{PeerCertificates: []*x509.Certificate{leaf}}) == nil
	}
	if !accepts(old.ServerCertificate()) || accepts(next.ServerCertificate()) || accepts(old.MemberCertificate()) {
		t.Error("it does not accept exactly the client ports of its own cluster")
	}
	for _, content := range []string{string(next.ClientCAsPEM()), "being replaced"} {
		write(t, dir, CAFile, content)
		if accepts(old.ServerCertificate()) || !accepts(next.ServerCertificate()) {
			t.Errorf("with %.20q, it does not use the last usable CA", content)
		}
	}
}

func TestEachLoginReadsThePassword(t *testing.T) {
	dir := newFolder(t, newKeyring(t))
	f, err := Read(dir)
	if err != nil {
		t.Fatal(err)
	}
	write(t, dir, EndpointsFile, "")
	intercept := f.renewLogins()
	for _, step := range []struct{ content, password string }{{"new \n", "new"}, {"", "new"}, {" spaced \n", " spaced "}} {
		write(t, dir, PasswordFile, step.content)
		member := func(_ context.Context, _ string, request, _ any, _ *grpc.ClientConn, _ ...grpc.CallOption) error {
			if login, _ := request.(*pb.AuthenticateRequest); login.GetPassword() != step.password {
				return rpctypes.ErrGRPCAuthFailed
			}
			return nil
		}
		if err := intercept(t.Context(), "", &pb.AuthenticateRequest{Name: f.User, Password: f.Password}, nil, nil, member); err != nil {
			t.Errorf("with %q in the file, it does not log in with %q: %v", step.content, step.password, err)
		}
	}
}

func FuzzEndpoints(f *testing.F) {
	f.Add("https://a:1,https://[::1]:2")
	f.Fuzz(func(t *testing.T, text string) {
		endpoints, _ := parseEndpoints(text)
		for _, endpoint := range endpoints {
			if !strings.HasPrefix(endpoint, "https://") || strings.Contains(endpoint, "@") {
				t.Errorf("accepts %q", endpoint)
			}
		}
	})
}
