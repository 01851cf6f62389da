package credentials

import (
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
	if f.User != "shop" || f.Password != "hunter2" || !slices.Equal(f.Endpoints, []string{"https://a:1", "https://[::1]:2", "https://c:3/"}) {
		t.Errorf("got %#v", f)
	}
	if shown := fmt.Sprintf("%v %+v", f, f); strings.Contains(shown, "hunter2") {
		t.Errorf("printing shows the password: %s", shown)
	}
}

func TestReadNamesTheWrongFile(t *testing.T) {
	k := newKeyring(t)
	for name, contents := range map[string][]string{
		UserFile:      {"", " \n", "\xff"},
		PasswordFile:  {"", "hunter2\nhunter2", strings.Repeat("hunter2", maxFileBytes)},
		EndpointsFile: {",", "http://a:1", "a:1", "https://a", "https://:1", "https://u:hunter2@a:1", "https://a:1/path"},
		CAFile:        {"", "hunter2"},
	} {
		for _, content := range contents {
			dir := newFolder(t, k)
			write(t, dir, name, content)
			_, err := Read(dir)
			if wrong, ok := errors.AsType[*fs.PathError](err); !ok || filepath.Base(wrong.Path) != name || strings.Contains(err.Error(), "hunter2") {
				t.Errorf("%s with %.30q: %v", name, content, err)
			}
		}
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
