// Package fence provides the fencing token, which proves one acquisition of a lock, and what a resource needs to refuse
// a holder that was superseded.
//
// A Token protects a resource only if the resource checks it. The resource keeps a high-water Mark, the highest tokens that it has
// admitted, and admits no token below it. A Guard keeps the marks in memory, for a resource in the same process. The
// packages below this one keep them where the resource is: fencesql in the database that is written, fencefile beside a
// file. fencehttp and fencegrpc carry a token from its holder to the service. They also check it, but only a check that
// is made together with the write protects the resource.
//
// The rules, which hold for all these packages:
//
//   - A new holder advances the mark before its first read. Otherwise a write of the previous holder can still land
//     between that read and the write that builds on it.
//   - A shared token passes if no exclusive token above it was admitted. An exclusive token passes if no token above it
//     was admitted.
//   - The same acquisition passes any number of times. To apply an operation once, remember it by (token, number).
//   - Two acquisitions with one revision cannot be ordered: the one that comes second is refused.
//   - A higher epoch of the same cluster resets the marks, because the cluster's revisions went back; a lower epoch is
//     stale. Tokens of another cluster are refused until an administrator updates or deletes the mark.
//   - Each slot of a semaphore has its own mark, because its holders are all legitimate.
//
// Tokens are the sequencers of Burrows, "The Chubby lock service for loosely-coupled distributed systems" (OSDI 2006,
// §2.4); Kleppmann, "How to do distributed locking" (2016), calls them fencing tokens.
package fence

import (
	"cmp"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"strconv"
	"strings"
)

// MaxTextBytes is the maximum length of a token's text form.
const MaxTextBytes = 256

// Limits of the three variable parts of the text form, in bytes. Together with the fixed parts (version, cluster, epoch,
// mode, revision and seven separators: 65 bytes at most) they stay within MaxTextBytes.
const (
	maxResourceBytes = 90
	maxKeyBytes      = 52
	maxSlotBytes     = 48
)

const (
	textVersion = "f1"
	separator   = ":"
	// digestMark begins a part that was replaced by its digest. No other part contains it.
	digestMark  = "~"
	digestBytes = len(digestMark) + (8*sha256.Size+5)/6 // unpadded base64
)

// Errors of this package.
var (
	// ErrMalformed is the error of Parse for anything but the text form of a token.
	ErrMalformed = errors.New("fence: malformed token")
	// ErrIncomparable is the error of comparing tokens of different clusters, epochs or resources, and of checking a
	// token against the mark of another cluster, resource or slot. The zero Token is incomparable too.
	ErrIncomparable = errors.New("fence: tokens cannot be compared")
)

// Mode says whether the holder shares the lock. It is one lower-case letter in the text form.
type Mode byte

// The modes.
const (
	Exclusive Mode = 'x' // excludes every other holder
	Shared    Mode = 's' // excludes exclusive holders
)

// String returns the mode's letter.
func (m Mode) String() string { return string(rune(m)) }

// Token identifies one acquisition. The zero Token is none. Tokens are values; == is identity of the acquisition.
//
// The text form is one line of printable ASCII without spaces:
//
//	f1:<cluster>:<epoch>:<mode>:<revision>:<slot>:<resource>:<key>
//
// cluster is 16 hexadecimal digits, epoch and revision are decimal. New canonicalises the last three parts: a part that
// is too long (slot 48, resource 90, key 52 bytes) or contains a byte outside [A-Za-z0-9._/%-] becomes "~" and its
// unpadded base64url SHA-256. So every name gets a token, equal names get equal parts, and the text stays within
// MaxTextBytes.
type Token struct{ f Fields } // in canonical form

// Fields are the parts of a Token.
type Fields struct {
	Cluster  uint64 // id of the cluster that granted the lock
	Epoch    uint64 // raised when the cluster is restored from a backup, because its revisions go back
	Mode     Mode
	Resource string // what is locked: the lock's whole path in the store
	Revision int64  // store revision of the grant, above 0
	Slot     string // the part of the resource that is held, "" for all of it
	Key      string // the holder's key in the store, relative to Resource
}

// New makes a token. It refuses an unknown mode, a revision below 1, and an empty resource.
func New(f Fields) (Token, error) {
	switch {
	case f.Mode != Exclusive && f.Mode != Shared:
		return Token{}, fmt.Errorf("fence: unknown mode %q", byte(f.Mode))
	case f.Revision < 1:
		return Token{}, fmt.Errorf("fence: revision %d is below 1", f.Revision)
	case f.Resource == "":
		return Token{}, errors.New("fence: empty resource")
	}
	f.Slot, f.Resource, f.Key = canonical(f.Slot, maxSlotBytes), canonical(f.Resource, maxResourceBytes), canonical(f.Key, maxKeyBytes)
	return Token{f}, nil
}

// Fields returns the parts of t in canonical form: digests replace the parts that do not fit the text form.
func (t Token) Fields() Fields { return t.f }

// Revision returns the store revision of the grant. It rises from holder to holder of one resource, cluster and epoch.
func (t Token) Revision() int64 { return t.f.Revision }

// SortKey returns a text of 41 characters that sorts like the grants of one lock, also across restores: "e" and the epoch
// in 20 digits, "r" and the revision in 19. Only digits differ, so it sorts alike in every collation, and the letters keep
// databases from taking it for a number. The zero Token has "", which sorts before all.
//
// A resource that stores the highest sort key, and refuses lower ones, needs no other check of exclusive holders. The
// key does not say which cluster, lock or slot it is of, and shared holders would refuse each other.
func (t Token) SortKey() string {
	if t.IsZero() {
		return ""
	}
	return fmt.Sprintf("e%020dr%019d", t.f.Epoch, t.f.Revision)
}

// Attempt returns what follows the last slash of the key. It names the acquisition: if the mode of an acquisition
// changes, as when a writer becomes a reader, only the part before that slash changes.
func (t Token) Attempt() string { return t.f.Key[strings.LastIndexByte(t.f.Key, '/')+1:] }

// IsZero reports whether t is no token.
func (t Token) IsZero() bool { return t == Token{} }

// Compare orders two tokens of the same cluster, epoch and resource by their revision: the result is negative when t
// was granted before u. For other tokens, and for the zero Token, it returns ErrIncomparable.
func (t Token) Compare(u Token) (int, error) {
	switch {
	case t.IsZero() || u.IsZero():
		return 0, fmt.Errorf("%w: no token", ErrIncomparable)
	case t.f.Cluster != u.f.Cluster:
		return 0, fmt.Errorf("%w: clusters %016x and %016x", ErrIncomparable, t.f.Cluster, u.f.Cluster)
	case t.f.Epoch != u.f.Epoch:
		return 0, fmt.Errorf("%w: epochs %d and %d", ErrIncomparable, t.f.Epoch, u.f.Epoch)
	case t.f.Resource != u.f.Resource:
		return 0, fmt.Errorf("%w: resources %s and %s", ErrIncomparable, t.f.Resource, u.f.Resource)
	}
	return cmp.Compare(t.f.Revision, u.f.Revision), nil
}

// String returns the text form, "" for the zero Token.
func (t Token) String() string {
	if t.IsZero() {
		return ""
	}
	return fmt.Sprintf("%s:%016x:%d:%s:%d:%s:%s:%s", textVersion, t.f.Cluster, t.f.Epoch, t.f.Mode, t.f.Revision, t.f.Slot, t.f.Resource, t.f.Key)
}

// MarshalText returns the text form. The zero Token has none, which is an error.
func (t Token) MarshalText() ([]byte, error) {
	if t.IsZero() {
		return nil, fmt.Errorf("%w: no token", ErrMalformed)
	}
	return []byte(t.String()), nil
}

// UnmarshalText reads the text form, as Parse does.
func (t *Token) UnmarshalText(text []byte) error {
	parsed, err := Parse(string(text))
	if err != nil {
		return err
	}
	*t = parsed
	return nil
}

// Parse reads the text form. It accepts only what String writes, so equal tokens have equal texts. It refuses modes
// that this version does not know, because a guard that guessed could admit a wrong token. The error is ErrMalformed.
func Parse(text string) (Token, error) {
	if len(text) > MaxTextBytes {
		return Token{}, fmt.Errorf("%w: %d bytes", ErrMalformed, len(text))
	}
	parts := strings.Split(text, separator)
	if len(parts) != 8 || parts[0] != textVersion || len(parts[3]) != 1 {
		return Token{}, fmt.Errorf("%w: %q", ErrMalformed, text)
	}
	cluster, errCluster := strconv.ParseUint(parts[1], 16, 64)
	epoch, errEpoch := strconv.ParseUint(parts[2], 10, 64)
	revision, errRevision := strconv.ParseInt(parts[4], 10, 64)
	t, err := New(Fields{
		Cluster: cluster, Epoch: epoch, Mode: Mode(parts[3][0]), Revision: revision, Slot: parts[5], Resource: parts[6], Key: parts[7],
	})
	if errors.Join(errCluster, errEpoch, errRevision, err) != nil || t.String() != text { // New changes a part that is not canonical
		return Token{}, fmt.Errorf("%w: %q", ErrMalformed, text)
	}
	return t, nil
}

// canonical returns part itself if it fits the text form, and its digest otherwise. It returns a digest unchanged, so
// the parts of a token make the same token again.
func canonical(part string, limit int) string {
	const plain = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789._/%-"
	fits := len(part) <= limit && strings.Trim(part, plain) == ""
	if digest, ok := strings.CutPrefix(part, digestMark); ok {
		_, err := base64.RawURLEncoding.Strict().DecodeString(digest)
		fits = err == nil && len(part) == digestBytes
	}
	if fits {
		return part
	}
	sum := sha256.Sum256([]byte(part))
	return digestMark + base64.RawURLEncoding.EncodeToString(sum[:])
}
