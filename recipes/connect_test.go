package recipes_test

import (
	"context"
	"errors"
	"net"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/coordd/coordd/coordd/secret"
	"github.com/coordd/coordd/recipes"
)

func TestConnectEndsWithItsContext(t *testing.T) {
	t.Parallel()
	silent, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer silent.Close()
	keyring, err := secret.Parse([]byte(secret.New()))
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	for name, content := range map[string]string{
		"user": "u", "password": "p", "endpoints": "https://" + silent.Addr().String(), "ca.pem": string(keyring.ClientCAsPEM()),
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	if _, err := recipes.Connect(ctx, dir); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("Connect: %v, want the error of its context", err)
	}
}
