package rpc

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/peer"

	"github.com/coordd/coordd/coordd/secret"
)

// withUnknownCertificate returns the context of a call with the certificate of a user that the member does not have.
func withUnknownCertificate(t *testing.T) context.Context {
	t.Helper()
	keyring, err := secret.Parse([]byte(secret.New()))
	if err != nil {
		t.Fatal(err)
	}
	cert, err := keyring.UserCertificate(secret.User{Name: "app", Login: "x"})
	if err != nil {
		t.Fatal(err)
	}
	state := tls.ConnectionState{VerifiedChains: [][]*x509.Certificate{{cert.Leaf}}}
	return peer.NewContext(t.Context(), &peer.Peer{AuthInfo: credentials.TLSInfo{State: state}})
}

func TestMemberCatchesUpBeforeItRefusesACertificate(t *testing.T) {
	for users, r := range map[string]*harness{
		"on":  newAuthHarness(t, func(c *Config) { c.ClientCertAuth = true }),
		"off": newHarness(t, func(c *Config) { c.ClientCertAuth, c.RootOnly = true, true }),
	} {
		o := &operation{ctx: withUnknownCertificate(t), request: &pb.StatusRequest{}, reads: true, serializable: true}
		if _, err := r.server.isPermitted(o); !errors.Is(err, errNotCurrent) {
			t.Errorf("users %s: a member that may lag answers %v", users, err)
		}
		o.current = true
		if _, err := r.server.isPermitted(o); !IsRefusal(err) {
			t.Errorf("users %s: a current member answers %v", users, err)
		}
	}
}

func TestUserCertificateDoesNotActAsTheFleetLockUser(t *testing.T) {
	r := newAuthHarness(t, func(c *Config) { c.ClientCertAuth = true })
	if _, err := r.server.InProcess("root", true).Put(withUnknownCertificate(t), "k", ""); !errors.Is(err, rpctypes.ErrPermissionDenied) {
		t.Errorf("put: %v, want permission denied", err)
	}
}
