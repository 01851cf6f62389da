package cli

import (
	"net"
	"os"
	"path/filepath"
	"testing"

	"google.golang.org/grpc"

	"github.com/coordd/coordd/coordd/secret"
)

func TestOnlyAMachineThatWasNeverProtectedFallsBack(t *testing.T) {
	t.Parallel()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	open := grpc.NewServer()
	go open.Serve(listener)
	defer open.Stop()
	dir := t.TempDir()
	write := func(name, content string) {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	write("secret", secret.New())
	awaits := func(memberDir string) bool {
		return awaitsSecret(t.Context(), []string{listener.Addr().String()}, filepath.Join(dir, "secret"), memberDir)
	}
	for tries := 1; !awaits(dir); tries++ { // a probe can time out on a busy machine
		if tries == 100 {
			t.Fatal("the member of an open cluster uses the secret")
		}
	}
	if awaits(filepath.Join(dir, "missing")) {
		t.Error("a machine without known data falls back")
	}
	write("protected", "")
	if awaits(dir) {
		t.Error("a protected machine falls back")
	}
}
