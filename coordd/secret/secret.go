// Package secret reads the file with a cluster's secret, and computes the cluster's certificate authorities (CAs) from it.
// Every holder of the secret gets the same CAs, so nothing is enrolled, stored or renewed.
//
// The file has one secret on each line. The first one signs, and all are trusted. Empty lines and those that begin with #
// are ignored.
//
// This package is not meant for users, and may change in any release.
package secret

import (
	"bytes"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"runtime"
	"slices"
	"strings"

	"github.com/coordd/coordd/recipes/input"
)

// DefaultFile is where a member keeps the cluster's secret. Clients use it if they can read it, unless their settings
// describe another store.
const DefaultFile = "/etc/coordd/secret"

const (
	// prefix has the version of the format and of the derivation. The hexadecimal key and its checksum follow.
	prefix        = "coordd-secret-1-"
	keyBytes      = 32
	checksumBytes = 4

	maxSecrets   = 8
	maxFileBytes = 64 << 10
)

// New returns a new secret: a line of the file, without the line break.
func New() string {
	key := make([]byte, keyBytes)
	_, _ = rand.Read(key) // never fails
	return prefix + hex.EncodeToString(key) + hex.EncodeToString(checksum(key))
}

func checksum(key []byte) []byte {
	sum := sha256.Sum256(slices.Concat([]byte(prefix), key))
	return sum[:checksumBytes]
}

// parseKey accepts only what New returns: a certificate lets anybody test guesses, so a password is no secret. Its errors
// never quote the line.
func parseKey(line string) ([]byte, error) {
	digits, ok := strings.CutPrefix(line, prefix)
	if !ok {
		return nil, errors.New("is no secret, or not in UTF-8: a secret from 'coordctl secret new' begins with " + prefix)
	}
	if strings.Contains(digits, prefix) {
		return nil, errors.New("has two secrets; put a line break between them")
	}
	raw, err := hex.DecodeString(digits)
	if err != nil || len(raw) != keyBytes+checksumBytes || !bytes.Equal(raw[keyBytes:], checksum(raw[:keyBytes])) {
		return nil, errors.New("is damaged or incomplete; copy the secret again")
	}
	return raw[:keyBytes], nil
}

// Keyring has the CAs of the secrets in a file. It is immutable.
type Keyring struct {
	secrets []*authorities // the first one signs
}

// Parse returns the keyring for the content of a file.
func Parse(content []byte) (*Keyring, error) {
	k := &Keyring{}
	for i, line := range strings.Split(string(input.DecodeBOM(content)), "\n") {
		if line = strings.TrimSpace(line); line == "" || line[0] == '#' {
			continue
		}
		key, err := parseKey(line)
		if err != nil {
			return nil, fmt.Errorf("line %d %w", i+1, err)
		}
		if len(k.secrets) == maxSecrets {
			return nil, fmt.Errorf("it has more than %d secrets; delete the old ones", maxSecrets)
		}
		a, err := derive(key)
		if err != nil {
			return nil, err
		}
		if slices.Contains(k.Fingerprints(), a.fingerprint) {
			return nil, fmt.Errorf("line %d repeats an earlier secret; delete it", i+1)
		}
		k.secrets = append(k.secrets, a)
	}
	if len(k.secrets) == 0 {
		return nil, errors.New("it has no secret; make one with 'coordctl secret new'")
	}
	return k, nil
}

// Load returns the keyring of a file. It refuses one that accounts other than its owner and group may use. Its errors are
// of type [fs.PathError].
func Load(file string) (*Keyring, error) {
	content, err := ReadFile(file)
	if err != nil {
		return nil, err
	}
	k, err := Parse(content)
	if err != nil {
		return nil, &fs.PathError{Op: "read", Path: file, Err: err}
	}
	return k, nil
}

// ReadFile is the first half of [Load], for callers that parse a file only when it has changed.
func ReadFile(file string) ([]byte, error) {
	info, err := os.Stat(file) // opening a pipe would block
	if err != nil {
		return nil, err
	}
	if err := checkFile(file, info); err != nil {
		return nil, &fs.PathError{Op: "read", Path: file, Err: err}
	}
	f, err := os.Open(file)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return io.ReadAll(io.LimitReader(f, maxFileBytes))
}

func checkFile(name string, info fs.FileInfo) error {
	switch {
	case !info.Mode().IsRegular():
		return errors.New("it must be a regular file, because it is read again when the secret changes")
	case info.Size() > maxFileBytes:
		return errors.New("it is too large for a file of secrets")
	case runtime.GOOS != "windows" && info.Mode().Perm()&0o006 != 0:
		// A read-only mount does not show that the file is private: systemd's ProtectSystem makes one of /etc.
		return fmt.Errorf("every account of this machine may use it (mode %04o); run 'chmod o-rw %s'. "+
			"If a container mounts it read-only, set 'defaultMode: 0440' and fsGroup (Kubernetes), or 'mode: 0440' and gid (Docker)", info.Mode().Perm(), input.ShellWord(name))
	}
	return nil
}

// Fingerprints returns a short public name for each secret, in the order of the file. It is also in the names of its CAs.
func (k *Keyring) Fingerprints() []string {
	all := make([]string, len(k.secrets))
	for i, a := range k.secrets {
		all[i] = a.fingerprint
	}
	return all
}
