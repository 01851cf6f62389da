package token

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/golang-jwt/jwt/v5"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/kvcore/auth"
	"github.com/coordd/coordd/kvcore/backend"
)

// newUsers returns a table with the users root and alice, after further changes.
func newUsers(t testing.TB, changes ...proto.Message) *auth.Table {
	t.Helper()
	b := backend.NewMemory()
	defer b.Close()
	r := b.Reader()
	defer r.Release()
	table, err := auth.Load(r)
	if err != nil {
		t.Fatal(err)
	}
	return change(t, table, append([]proto.Message{
		&pb.AuthUserAddRequest{Name: "root", HashedPassword: "cm9vdA=="},
		&pb.AuthUserAddRequest{Name: "alice", HashedPassword: "YWxpY2U="},
	}, changes...)...)
}

func change(t testing.TB, users *auth.Table, changes ...proto.Message) *auth.Table {
	t.Helper()
	for _, request := range changes {
		after, _, err := users.Apply(request, nil, func(backend.Bucket, []byte, []byte) {})
		if err != nil {
			t.Fatal(err)
		}
		users = after
	}
	return users
}

// clock is a clock that tests set.
type clock struct{ time.Time }

func (c *clock) now() time.Time { return c.Time }

func newClock() *clock { return &clock{time.Date(2024, 1, 1, 0, 0, 0, 0, time.UTC)} }

func TestParse(t *testing.T) {
	for setting, wrong := range map[string]string{
		"simple":                "",
		"jwt,sign-method=RS256": "",
		"jwt,ttl=1h,sign-method=HS512,priv-key=a,pub-key=b": "",
		"jwt,sign-method=EdDSA":                             "",
		"":                                                  "kind",
		"none":                                              "kind",
		"simple,ttl=1m":                                     "have no options",
		"jwt":                                               "sign-method",
		"jwt,sign-method=none":                              "sign-method=none",
		"jwt,sign-method=RS1":                               "sign-method=RS1",
		"jwt,sign-method":                                   "name=value",
		"jwt,sign-method=":                                  "name=value",
		"jwt,sign-method=RS256,ttl=0":                       "ttl=0",
		"jwt,sign-method=RS256,ttl=x":                       "ttl=x",
		"jwt,sign-method=RS256,sign-method=RS256": "once",
		"jwt,sign-method=RS256,private-key=a":     "the options are sign-method",
	} {
		_, err := Parse(setting)
		if wrong == "" && err != nil || wrong != "" && (!errors.Is(err, ErrOption) || !strings.Contains(err.Error(), wrong)) {
			t.Errorf("Parse(%q) returned %v, want %q in the error", setting, err, wrong)
		}
	}
}

func openSetting(t *testing.T, c *clock, setting string) Provider {
	t.Helper()
	o, err := Parse(setting)
	if err != nil {
		t.Fatal(err)
	}
	p, err := o.Open(new(auth.Tokens), time.Minute, c.now)
	if err != nil {
		t.Fatal(err)
	}
	return p
}

func wantUser(t *testing.T, p Provider, token string, users *auth.Table, want string, wrong error) {
	t.Helper()
	if got, err := p.Identify(token, users); got != want || !errors.Is(err, wrong) {
		t.Errorf("%.20s… identifies %q, %v; want %q, %v", token, got, err, want, wrong)
	}
}

func TestSimpleTokens(t *testing.T) {
	c := newClock()
	tokens := new(auth.Tokens)
	p, err := Options{}.Open(tokens, time.Minute, c.now)
	if err != nil || !p.Replicated() {
		t.Fatal(err, p.Replicated())
	}
	users := newUsers(t)
	token, err := p.Issue("alice", users)
	if err != nil {
		t.Fatal(err)
	}
	other, err := p.Issue("alice", users)
	if err != nil || other == token {
		t.Fatalf("Issue returned the tokens %s and %s, %v; want different ones", token, other, err)
	}
	wantUser(t, p, token, users, "", ErrUnknown) // members do not know the token yet
	tokens.Assign(Hash(token), "alice")
	wantUser(t, p, token, users, "alice", nil)
	wantUser(t, p, other, users, "", ErrUnknown)
	wantUser(t, p, strings.ToLower(token), users, "", ErrUnknown)
	for _, wrong := range []string{"", token + "x"} {
		wantUser(t, p, wrong, users, "", auth.ErrInvalidToken)
	}
	c.Time = c.Add(time.Minute)
	wantUser(t, p, token, users, "alice", nil)
	c.Time = c.Add(time.Minute + 1)
	wantUser(t, p, token, users, "", ErrUnknown)
}

// keyFiles writes a key pair in PEM.
func keyFiles(t *testing.T, private crypto.Signer) (privateFile, publicFile string) {
	t.Helper()
	der, err := x509.MarshalPKCS8PrivateKey(private)
	if err != nil {
		t.Fatal(err)
	}
	public, err := x509.MarshalPKIXPublicKey(private.Public())
	if err != nil {
		t.Fatal(err)
	}
	return keyFile(t, "PRIVATE KEY", der), keyFile(t, "PUBLIC KEY", public)
}

func keyFile(t *testing.T, kind string, der []byte) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "key")
	if err := os.WriteFile(path, pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func newKey(t *testing.T, method string) crypto.Signer {
	t.Helper()
	curves := map[string]elliptic.Curve{"ES256": elliptic.P256(), "ES384": elliptic.P384(), "ES512": elliptic.P521()}
	var key crypto.Signer
	var err error
	switch {
	case method == "EdDSA":
		_, key, err = ed25519.GenerateKey(rand.Reader)
	case curves[method] != nil:
		key, err = ecdsa.GenerateKey(curves[method], rand.Reader)
	default:
		key, err = rsa.GenerateKey(rand.Reader, 2048)
	}
	if err != nil {
		t.Fatal(err)
	}
	return key
}

func TestSignedTokens(t *testing.T) {
	for _, method := range []string{"RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", "ES512", "EdDSA", "HS256", "HS384", "HS512"} {
		t.Run(method, func(t *testing.T) {
			t.Parallel()
			c := newClock()
			private, public := keyFiles(t, newKey(t, method))
			setting := "jwt,ttl=1h,sign-method=" + method
			p := openSetting(t, c, setting+",priv-key="+private)
			users := newUsers(t)
			token, err := p.Issue("alice", users)
			if err != nil || p.Replicated() {
				t.Fatal(err, p.Replicated())
			}
			wantUser(t, p, token, users, "alice", nil)
			wantUser(t, p, token[:len(token)-4]+"AAAA", users, "", auth.ErrInvalidToken)
			if !strings.HasPrefix(method, "HS") {
				both := openSetting(t, c, setting+",pub-key="+public+",priv-key="+private)
				wantUser(t, both, token, users, "alice", nil)
				checker := openSetting(t, c, setting+",pub-key="+public)
				wantUser(t, checker, token, users, "alice", nil)
				if _, err := checker.Issue("alice", users); !errors.Is(err, ErrVerifyOnly) {
					t.Errorf("Issue with only a public key returned %v, want ErrVerifyOnly", err)
				}
			}
			c.Time = c.Add(time.Hour)
			wantUser(t, p, token, users, "", auth.ErrInvalidToken)
		})
	}
}

// TestSignedTokensEndWithThePassword checks that only a change of the user's own password invalidates a web token. A
// restored store may have other users at the same revision, so it must refuse the token too.
func TestSignedTokensEndWithThePassword(t *testing.T) {
	c := newClock()
	private, _ := keyFiles(t, newKey(t, "ES256"))
	p := openSetting(t, c, "jwt,sign-method=ES256,priv-key="+private)
	users := newUsers(t)
	token, err := p.Issue("alice", users)
	if err != nil {
		t.Fatal(err)
	}
	password := func(user string) proto.Message {
		return &pb.AuthUserChangePasswordRequest{Name: user, HashedPassword: "bmV3"}
	}
	deleted := change(t, users, &pb.AuthUserDeleteRequest{Name: "alice"})
	for _, c := range []struct {
		name  string
		users *auth.Table
		want  string
		wrong error
	}{
		{"another user was added", change(t, users, &pb.AuthUserAddRequest{Name: "bob", HashedPassword: "Ym9i"}), "alice", nil},
		{"another user has a new password", change(t, users, password("root")), "alice", nil},
		{"the user has a new password", change(t, users, password("alice")), "", ErrUnknown},
		{"the user was deleted", deleted, "", ErrUnknown},
		{"a new user has the same name", change(t, deleted, &pb.AuthUserAddRequest{Name: "alice", HashedPassword: "bmV3"}), "", ErrUnknown},
		{"the store was restored", newUsers(t, password("alice")), "", ErrUnknown},
	} {
		t.Run(c.name, func(t *testing.T) { wantUser(t, p, token, c.users, c.want, c.wrong) })
	}
}

// TestSignedTokensWithoutALogin checks tokens from other issuers and earlier releases: they are valid for one
// revision of the users, as in etcd.
func TestSignedTokensWithoutALogin(t *testing.T) {
	c := newClock()
	key := newKey(t, "RS256")
	private, _ := keyFiles(t, key)
	p := openSetting(t, c, "jwt,sign-method=RS256,priv-key="+private)
	users := newUsers(t)
	claims := jwt.MapClaims{"username": "alice", "revision": users.Revision(), "exp": c.Add(time.Hour).Unix()}
	token, err := jwt.NewWithClaims(jwt.SigningMethodRS256, claims).SignedString(key)
	if err != nil {
		t.Fatal(err)
	}
	wantUser(t, p, token, users, "alice", nil)
	wantUser(t, p, token, change(t, users, &pb.AuthRoleAddRequest{Name: "role"}), "", auth.ErrOldRevision)
	wantUser(t, p, token, change(t, users, &pb.AuthUserDeleteRequest{Name: "alice"}), "", ErrUnknown)
	claims["revision"] = users.Revision() + 1
	if token, err = jwt.NewWithClaims(jwt.SigningMethodRS256, claims).SignedString(key); err != nil {
		t.Fatal(err)
	}
	wantUser(t, p, token, users, "", ErrUnknown)
}

func TestKeysMustFit(t *testing.T) {
	rsaKey, rsaPublic := keyFiles(t, newKey(t, "RS256"))
	_, otherPublic := keyFiles(t, newKey(t, "RS256"))
	p384, _ := keyFiles(t, newKey(t, "ES384"))
	for _, setting := range []string{
		"sign-method=RS256",
		"sign-method=HS256",
		"sign-method=HS256,pub-key=" + rsaPublic,
		"sign-method=RS256,priv-key=" + rsaPublic,
		"sign-method=RS256,pub-key=" + rsaKey,
		"sign-method=RS256,priv-key=" + rsaKey + ",pub-key=" + otherPublic,
		"sign-method=ES256,priv-key=" + rsaKey,
		"sign-method=ES256,priv-key=" + p384,
		"sign-method=EdDSA,priv-key=" + rsaKey,
		"sign-method=RS256,priv-key=/does/not/exist",
	} {
		o, err := Parse("jwt," + setting)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := o.Open(nil, 0, time.Now); !errors.Is(err, ErrOption) {
			t.Errorf("Open with %s returned %v, want ErrOption", setting, err)
		}
	}
}

// TestForgedTokensAreRefused checks that the public key is not enough to create a token.
func TestForgedTokensAreRefused(t *testing.T) {
	c := newClock()
	key := newKey(t, "RS256")
	private, publicFile := keyFiles(t, key)
	p := openSetting(t, c, "jwt,sign-method=RS256,priv-key="+private)
	public, err := os.ReadFile(publicFile)
	if err != nil {
		t.Fatal(err)
	}
	users := newUsers(t)
	claims := func() jwt.MapClaims {
		return jwt.MapClaims{"username": "root", "revision": users.Revision(), "exp": c.Add(time.Hour).Unix()}
	}
	sign := func(method jwt.SigningMethod, key any, claims jwt.MapClaims) string {
		t.Helper()
		token, err := jwt.NewWithClaims(method, claims).SignedString(key)
		if err != nil {
			t.Fatal(err)
		}
		return token
	}
	with := func(name string, value any) jwt.MapClaims {
		changed := claims()
		if changed[name] = value; value == nil {
			delete(changed, name)
		}
		return changed
	}
	wantUser(t, p, sign(jwt.SigningMethodRS256, key, claims()), users, "root", nil)
	for name, token := range map[string]string{
		"signed with the public key as a secret": sign(jwt.SigningMethodHS256, public, claims()),
		"not signed":                             sign(jwt.SigningMethodNone, jwt.UnsafeAllowNoneSignatureType, claims()),
		"another method with the same key":       sign(jwt.SigningMethodRS512, key, claims()),
		"another key":                            sign(jwt.SigningMethodRS256, newKey(t, "RS256"), claims()),
		"expired":                                sign(jwt.SigningMethodRS256, key, with("exp", c.Add(-1).Unix())),
		"no user":                                sign(jwt.SigningMethodRS256, key, with("username", nil)),
		"a number as the user":                   sign(jwt.SigningMethodRS256, key, with("username", 1)),
		"no revision":                            sign(jwt.SigningMethodRS256, key, with("revision", nil)),
		"a negative revision":                    sign(jwt.SigningMethodRS256, key, with("revision", -1)),
		"a huge revision":                        sign(jwt.SigningMethodRS256, key, with("revision", 1e300)),
		"empty":                                  "",
		"dots":                                   "..",
	} {
		if user, err := p.Identify(token, users); err == nil {
			t.Errorf("%s: identifies %q", name, user)
		}
	}
}

// FuzzIdentify checks that no text causes a panic, and that no change of a valid token gives it another user.
func FuzzIdentify(f *testing.F) {
	c := newClock()
	secret := filepath.Join(f.TempDir(), "secret")
	if err := os.WriteFile(secret, []byte("secret"), 0o600); err != nil {
		f.Fatal(err)
	}
	users := newUsers(f)
	var providers []Provider
	for _, setting := range []string{"simple", "jwt,sign-method=HS256,priv-key=" + secret} {
		o, err := Parse(setting)
		if err != nil {
			f.Fatal(err)
		}
		p, err := o.Open(new(auth.Tokens), time.Minute, c.now)
		if err != nil {
			f.Fatal(err)
		}
		token, err := p.Issue("alice", users)
		if err != nil {
			f.Fatal(err)
		}
		providers = append(providers, p)
		f.Add(token)
		f.Add(token[:len(token)/2])
	}
	f.Add("eyJhbGciOiJub25lIn0.eyJ1c2VybmFtZSI6InJvb3QiLCJyZXZpc2lvbiI6MX0.")
	f.Fuzz(func(t *testing.T, token string) {
		for _, p := range providers {
			if user, err := p.Identify(token, users); err == nil && (user != "alice" || p.Replicated()) {
				t.Errorf("%q identifies %q", token, user)
			}
		}
	})
}

// FuzzParse checks that every setting is either parsed or refused.
func FuzzParse(f *testing.F) {
	f.Add("jwt,sign-method=RS256,ttl=5m,pub-key=a,priv-key=b")
	f.Add("simple")
	f.Fuzz(func(t *testing.T, setting string) {
		if o, err := Parse(setting); err == nil && setting != "simple" && signingMethod(o.method) == nil {
			t.Errorf("%q is parsed as %s", setting, fmt.Sprint(o))
		}
	})
}
