package keys

import (
	"crypto/rand"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"net/url"
	"strings"
	"time"
)

// MaxNameBytes is the length of the longest name.
const MaxNameBytes = 1024

// ErrInvalidName is the error of a name that is empty or too long.
var ErrInvalidName = errors.New("recipes: invalid name")

// Path returns what the keys of a name begin with. An escaped name has no slash, so the key ranges of two names with the
// same prefix never overlap.
func Path(prefix, name string) (string, error) {
	if name == "" {
		return "", fmt.Errorf("%w: empty", ErrInvalidName)
	}
	if len(name) > MaxNameBytes {
		return "", fmt.Errorf("%w: %d bytes, at most %d", ErrInvalidName, len(name), MaxNameBytes)
	}
	return prefix + "/" + Escape(name), nil
}

// Name returns the name in a result of Path.
func Name(path string) string { return Unescape(lastPart(path)) }

func lastPart(key string) string { return key[strings.LastIndexByte(key, '/')+1:] }

// Escape writes each byte other than A-Z a-z 0-9 . _ - as %XX.
func Escape(name string) string {
	const unreserved = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789._-"
	const hexDigits = "0123456789ABCDEF"
	var b strings.Builder
	b.Grow(len(name))
	for i := range len(name) {
		if c := name[i]; strings.IndexByte(unreserved, c) >= 0 {
			b.WriteByte(c)
		} else {
			b.Write([]byte{'%', hexDigits[c/16], hexDigits[c%16]})
		}
	}
	return b.String()
}

// Unescape undoes Escape. It returns other text as it is, because that is part of another program's key.
func Unescape(escaped string) string {
	name, err := url.PathUnescape(escaped)
	if err != nil {
		return escaped
	}
	return name
}

// AttemptDigits is the length of an attempt, in hexadecimal digits.
const AttemptDigits = 32

// NewAttempt returns a unique ID for an acquisition. It begins with the time in milliseconds, so the keys of a queue are
// roughly in the order of their creation, and a store finds the previous key faster. Safety does not depend on that.
func NewAttempt() string {
	id := make([]byte, AttemptDigits/2)
	binary.BigEndian.PutUint64(id, uint64(time.Now().UnixMilli())<<16)
	rand.Read(id[6:]) // never fails
	return hex.EncodeToString(id)
}

// IsAttempt reports whether s has the form of an attempt.
func IsAttempt(s string) bool {
	_, err := hex.DecodeString(s)
	return err == nil && len(s) == AttemptDigits && strings.ToLower(s) == s
}
