package fence

import (
	"errors"
	"fmt"
	"strings"
)

// ErrStale is the error for a stale token. If a mark has refused the token, the error is a *StaleError.
var ErrStale = errors.New("fence: stale token")

// StaleError says which token was refused, and by which mark. errors.Is matches it with ErrStale.
type StaleError struct {
	Token Token
	Mark  Mark
}

// Error names the token and the one that superseded it.
func (e *StaleError) Error() string {
	by := e.Mark.all
	if e.Token.f.Mode == Shared && e.Token.f.Epoch == by.f.Epoch && !notBefore(e.Token, e.Mark.write) {
		by = e.Mark.write
	}
	return fmt.Sprintf("%v: %s, after %s was admitted", ErrStale, e.Token, by)
}

// Unwrap makes the error ErrStale.
func (e *StaleError) Unwrap() error { return ErrStale }

// Mark is the high-water mark of one slot of one resource: the highest exclusive token that was admitted, and the
// highest token of any mode. The zero Mark has admitted none. Marks are values, safe to copy and to compare with ==.
//
// The text form is the text of the highest token, a space, and the text of the highest exclusive token, or "-" if there
// was none. The text of the zero Mark is empty. It is at most 2·MaxTextBytes+1 bytes long.
type Mark struct {
	write, all Token
}

// NewMark makes a mark from the last exclusive token that was admitted and the last token of any mode. write may be the
// zero Token, and both may be. It refuses two tokens that one mark cannot have admitted.
func NewMark(write, all Token) (Mark, error) {
	m := Mark{write: write, all: all}
	switch {
	case write.IsZero() && (all.IsZero() || all.f.Mode == Shared):
		return m, nil
	case write.f.Mode != Exclusive || all.f.Mode == Exclusive && all != write:
		return Mark{}, fmt.Errorf("%w: %q is not the last exclusive token up to %q", ErrMalformed, write, all)
	}
	c, err := write.Compare(all)
	if err != nil || write.f.Slot != all.f.Slot || write != all && c >= 0 {
		return Mark{}, fmt.Errorf("%w: %q and %q do not belong to one mark", ErrMalformed, write, all)
	}
	return m, nil
}

// Write is the highest exclusive token that was admitted, the zero Token if there was none.
func (m Mark) Write() Token { return m.write }

// All is the highest token that was admitted, the zero Token if there was none.
func (m Mark) All() Token { return m.all }

// IsZero reports whether m has admitted no token.
func (m Mark) IsZero() bool { return m == Mark{} }

// Admit returns the mark after t, or m and the reason to refuse t: a *StaleError if t was superseded, ErrIncomparable if
// it belongs to another cluster, resource or slot. The first token sets the mark's cluster, resource and slot.
//
// An exclusive token passes if no token above it was admitted, a shared token if no exclusive token above it was. A
// token with a revision that was admitted before passes only if it is of the same acquisition: if its Attempt is the
// same.
func (m Mark) Admit(t Token) (Mark, error) {
	switch {
	case t.IsZero():
		return m, fmt.Errorf("%w: no token", ErrIncomparable)
	case m.IsZero():
		return m.raised(t), nil
	case t.f.Cluster != m.all.f.Cluster:
		return m, fmt.Errorf("%w: cluster %016x, the mark is of %016x", ErrIncomparable, t.f.Cluster, m.all.f.Cluster)
	case t.f.Resource != m.all.f.Resource || t.f.Slot != m.all.f.Slot:
		return m, fmt.Errorf("%w: slot %q of %s, the mark is of slot %q of %s",
			ErrIncomparable, t.f.Slot, t.f.Resource, m.all.f.Slot, m.all.f.Resource)
	case t.f.Epoch > m.all.f.Epoch:
		return Mark{}.raised(t), nil
	case t.f.Epoch < m.all.f.Epoch || !m.passes(t):
		return m, &StaleError{Token: t, Mark: m}
	}
	return m.raised(t), nil
}

// with returns the mark that also remembers t, a token that was admitted, perhaps before others that m has.
func (m Mark) with(t Token) Mark {
	if raised, err := m.Admit(t); err == nil {
		return raised
	}
	if t.f.Mode == Exclusive && t.f.Epoch == m.all.f.Epoch && m.write.f.Revision < t.f.Revision && t.f.Revision < m.all.f.Revision {
		m.write = t // only readers have superseded it
	}
	return m
}

// passes applies the rule of Admit within one epoch.
func (m Mark) passes(t Token) bool {
	if t.f.Mode == Shared {
		tie := t.f.Revision == m.all.f.Revision && t.Attempt() != m.all.Attempt()
		return notBefore(t, m.write) && !tie
	}
	return notBefore(t, m.all)
}

// notBefore reports whether t is the same acquisition as seen, or a later one. A different acquisition with the same
// revision is neither.
func notBefore(t, seen Token) bool {
	return t.f.Revision > seen.f.Revision || t.f.Revision == seen.f.Revision && t.Attempt() == seen.Attempt()
}

func (m Mark) raised(t Token) Mark {
	switch {
	case t.f.Mode == Exclusive:
		return Mark{write: t, all: t}
	case t.f.Revision > m.all.f.Revision:
		return Mark{write: m.write, all: t}
	}
	return m
}

// String returns the text form.
func (m Mark) String() string {
	switch {
	case m.IsZero():
		return ""
	case m.write.IsZero():
		return m.all.String() + " -"
	}
	return m.all.String() + " " + m.write.String()
}

// MarshalText returns the text form.
func (m Mark) MarshalText() ([]byte, error) { return []byte(m.String()), nil }

// UnmarshalText reads the text form. It accepts only what String writes. The error is ErrMalformed.
func (m *Mark) UnmarshalText(text []byte) error {
	if len(text) == 0 {
		*m = Mark{}
		return nil
	}
	allText, writeText, _ := strings.Cut(string(text), " ")
	all, err := Parse(allText)
	if err != nil {
		return err
	}
	var write Token
	if writeText != "-" {
		if write, err = Parse(writeText); err != nil {
			return err
		}
	}
	*m, err = NewMark(write, all)
	return err
}
