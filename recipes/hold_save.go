package recipes

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"strings"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/recipes/fence"
	"github.com/coordd/coordd/recipes/internal/keys"
	"github.com/coordd/coordd/recipes/internal/txn"
)

// savedHold is what Hold.Save writes, as JSON in base64.
type savedHold struct {
	Lease     clientv3.LeaseID `json:"lease"`
	What      string           `json:"what"`
	Path      string           `json:"path"`
	Key       string           `json:"key"`
	Also      []string         `json:"also,omitempty"`
	Mirror    string           `json:"twin,omitempty"`     // the key in the other layout
	Mirrored  bool             `json:"mirrored,omitempty"` // the hold outlives that key
	Ambiguous bool             `json:"in_doubt,omitempty"` // a creation may still be in flight
	Revision  int64            `json:"revision"`
	Granted   int64            `json:"granted"`
	Mode      fence.Mode       `json:"mode"`
	Epoch     string           `json:"epoch,omitempty"` // the value of EpochKey
}

// Save returns a line of text from which ResumeHold continues this hold, for example in a restarted program. Keep it
// where only that program can read it: anyone who has it can take over the hold. After Save, end the session with
// Session.Detach, which leaves the hold to its lease.
func (h *Hold) Save() string {
	e := h.entry
	return base64.RawURLEncoding.EncodeToString([]byte(keys.JSON(savedHold{
		Lease: e.session.lease, What: e.what, Path: e.path, Key: e.key, Also: e.relatedKeys, Mirror: e.mirror, Ambiguous: e.ambiguous(),
		Revision: e.revision, Granted: h.granted, Mode: h.mode, Epoch: e.session.epoch.Text, Mirrored: e.outlivesMirror,
	})))
}

// ResumeHold continues a saved hold of a lock or a semaphore, and its session; nil options mean defaults. The token
// stays the same. Call it within the time to live after the last renewal: the error is ErrLeaseGone if the lease has
// expired, and a *LostError if somebody has taken the hold away. Everything else that the session held is also resumed,
// and ends with it.
func ResumeHold(ctx context.Context, client *clientv3.Client, saved string, o *SessionOptions) (*Session, *Hold, error) {
	var was savedHold
	text, err := base64.RawURLEncoding.DecodeString(saved)
	if err != nil || json.Unmarshal(text, &was) != nil || !was.valid() {
		return nil, nil, ErrNotSaved
	}
	s, err := ResumeSession(ctx, client, was.Lease, o)
	if err != nil {
		return nil, nil, err
	}
	h, err := resumeHold(ctx, s, was)
	if err != nil {
		s.Detach()
		return nil, nil, fmt.Errorf("recipes: resume %s %s: %w", was.What, was.Path, err)
	}
	return s, h, nil
}

// valid reports whether a token can be made from w, and whether its keys belong together.
func (w savedHold) valid() bool {
	_, err := fence.New(fence.Fields{Mode: w.Mode, Revision: w.Granted, Resource: w.Path})
	return err == nil && w.Lease != clientv3.NoLease && w.Revision > 0 && strings.HasPrefix(w.Key, w.Path) && len(w.Key) > len(w.Path)
}

func resumeHold(ctx context.Context, s *Session, was savedHold) (*Hold, error) {
	if was.Epoch != s.epoch.Text {
		return nil, &LostError{What: was.What + " " + was.Path, Err: ErrEpochChanged}
	}
	e := (&object{session: s, what: was.What, path: was.Path}).newEntry(was.Key, "")
	e.relatedKeys, e.mirror, e.named, e.revision = was.Also, was.Mirror, was.Ambiguous, was.Revision
	e.outlivesMirror = was.Mirrored
	found, err := e.read(ctx, clientv3.OpGet(e.key))
	if err != nil {
		return nil, err
	}
	e.value = string(txn.Key(found, 0).Value)
	e.watchOwn(e.revision, ownWatchDelay)
	if e.what == semaphoreKind {
		return newSlotHold(e, nil)
	}
	return newHold(e, was.Mode, was.Granted, nil), nil
}
