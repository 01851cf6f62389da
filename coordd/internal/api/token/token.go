// Package token issues tokens to users after their password was checked, and finds the user of a token. There are
// simple tokens, which members store, and JSON Web Tokens, which everyone with the key can check.
package token

import (
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/coordd/coordd/kvcore/auth"
	"github.com/coordd/coordd/recipes/input"
)

// ErrOption says that the token setting is invalid.
var ErrOption = errors.New("token: invalid option")

// ErrVerifyOnly says that tokens cannot be issued, because only a public key is configured.
var ErrVerifyOnly = errors.New("token: no private key to sign with")

// ErrUnknown says that this member does not know a token. A member that lags may learn of the token later.
var ErrUnknown = fmt.Errorf("%w: this member does not know it", auth.ErrInvalidToken)

// Provider issues and checks tokens. Its methods may be called concurrently.
type Provider interface {
	// Issue returns a new token for a user. users is the table that the password was checked with.
	Issue(user string, users *auth.Table) (token string, err error)

	// Replicated reports whether the hash of each new token must be replicated before members accept the token.
	Replicated() bool

	// Identify returns the user of a token. It fails with ErrUnknown, with auth.ErrInvalidToken, or with
	// auth.ErrOldRevision if users have changed and the token's user must log in again.
	Identify(token string, users *auth.Table) (user string, err error)
}

// Options is the parsed token setting.
type Options struct {
	method, publicKeyFile, privateKeyFile string // for JSON Web Tokens; method is empty for simple tokens
	ttl                                   time.Duration
}

// defaultTTL is the default TTL of JSON Web Tokens.
const defaultTTL = 5 * time.Minute

// Parse parses the token setting: "simple", or "jwt,sign-method=RS256" with pub-key=file, priv-key=file and
// ttl=duration. It reads no file. It fails with ErrOption.
func Parse(setting string) (Options, error) {
	words := strings.Split(setting, ",")
	switch {
	case setting == "simple":
		return Options{}, nil
	case words[0] == "simple":
		return Options{}, fmt.Errorf("%w: simple tokens have no options", ErrOption)
	case words[0] != "jwt":
		return Options{}, fmt.Errorf("%w: unknown kind %q; give simple or jwt", ErrOption, words[0])
	}
	o := Options{ttl: defaultTTL}
	var seen []string
	for _, pair := range words[1:] {
		name, value, ok := strings.Cut(pair, "=")
		if !ok || value == "" || slices.Contains(seen, name) {
			return Options{}, fmt.Errorf("%w: %q; give each option once, as name=value", ErrOption, pair)
		}
		seen = append(seen, name)
		switch name {
		case "sign-method":
			o.method = value
		case "pub-key":
			o.publicKeyFile = value
		case "priv-key":
			o.privateKeyFile = value
		case "ttl":
			ttl, err := input.Duration(value)
			if err != nil || ttl <= 0 {
				return Options{}, fmt.Errorf("%w: ttl=%s; give a duration such as 5m", ErrOption, value)
			}
			o.ttl = ttl
		default:
			return Options{}, fmt.Errorf("%w: %q; the options are sign-method, pub-key, priv-key and ttl", ErrOption, name)
		}
	}
	if signingMethod(o.method) == nil {
		return Options{}, fmt.Errorf("%w: sign-method=%s; give EdDSA, or RS, PS, ES or HS with 256, 384 or 512, such as RS256", ErrOption, o.method)
	}
	return o, nil
}

// Open returns the provider for the options and reads its keys. Simple tokens are stored in tokens and expire when
// they have not been used for ttl.
func (o Options) Open(tokens *auth.Tokens, ttl time.Duration, now func() time.Time) (Provider, error) {
	if o.method == "" {
		return &simple{tokens: tokens, ttl: ttl, now: now}, nil
	}
	return openJWT(o, now)
}

// Hash returns the hash of a simple token. Members store only the hash.
func Hash(token string) auth.TokenHash { return sha256.Sum256([]byte(token)) }

// simple implements Provider with random tokens.
type simple struct {
	tokens *auth.Tokens
	ttl    time.Duration
	now    func() time.Time
}

// simpleBytes is the length of rand.Text's result: 26 letters and digits with at least 128 random bits.
const simpleBytes = 26

func (p *simple) Issue(string, *auth.Table) (token string, err error) { return rand.Text(), nil }

func (p *simple) Replicated() bool { return true }

func (p *simple) Identify(token string, _ *auth.Table) (user string, err error) {
	if len(token) != simpleBytes {
		return "", auth.ErrInvalidToken
	}
	user, ok := p.tokens.Use(Hash(token), p.now(), p.ttl)
	if !ok {
		return "", ErrUnknown
	}
	return user, nil
}
