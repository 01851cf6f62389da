package recipes_test

import (
	"context"
	"errors"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"github.com/coordd/coordd/coordd/secret"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/coordtest"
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

func TestConnectNamesTheCallForAnAddress(t *testing.T) {
	t.Parallel()
	for dir, want := range map[string]string{
		"http://127.0.0.1:3379": `connection.Open(ctx, []string{"http://127.0.0.1:3379"}, connection.Identity{})`,
		"etcd1:2379,etcd2:2379": `connection.Open(ctx, []string{"etcd1:2379", "etcd2:2379"}, connection.Identity{})`,
		"missing":               "coordctl credentials new",
	} {
		_, err := recipes.Connect(t.Context(), dir)
		if !errors.Is(err, os.ErrNotExist) || !strings.Contains(err.Error(), want) {
			t.Errorf("Connect(%q) returns %v, want a missing directory and %s", dir, err, want)
		}
	}
}

func TestSessionSaysThatItsUserIsRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		refuse := func(context.Context, *grpc.StreamDesc, *grpc.ClientConn, string, grpc.Streamer, ...grpc.CallOption) (grpc.ClientStream, error) {
			return nil, rpctypes.ErrGRPCAuthFailed
		}
		config := coordtest.Start(t).NewLine().Config()
		config.DialOptions = append(config.DialOptions, grpc.WithChainStreamInterceptor(refuse)) // renewals use a stream
		client, err := clientv3.New(config)
		if err != nil {
			t.Fatal(err)
		}
		defer client.Close()
		var warning error
		s, err := recipes.NewSession(t.Context(), client, &recipes.SessionOptions{Warn: func(err error) { warning = err }})
		if err != nil {
			t.Fatal(err)
		}
		<-s.Context().Done()
		s.Detach()
		if !errors.Is(warning, rpctypes.ErrAuthFailed) {
			t.Errorf("the warning is %v, want the refusal", warning)
		}
	})
}
