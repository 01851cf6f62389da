// Package reason says why a machine waits or has failed. Programs compare the code of a [Reason]. Its sentence is
// for people, and may change.
package reason

import (
	"errors"
	"slices"
	"strings"
	"time"
)

// Reason is one reason why a machine does not go on. It can be returned as an error.
type Reason struct {
	Code    Code      `json:"code"`
	Subject string    `json:"subject,omitempty"` // what it is about: see the code
	Until   time.Time `json:"until,omitzero"`    // when it ends by itself; zero if it does not, or if that is unknown
	Detail  string    `json:"detail,omitempty"`  // for people; it may be another program's text
}

// New returns a reason that has only a detail.
func New(code Code, detail string) Reason { return Reason{Code: code, Detail: detail} }

// Of returns the reason in an error. An error without one becomes the detail of the fallback.
func Of(err error, fallback Code) Reason {
	if r, ok := errors.AsType[Reason](err); ok {
		return r
	}
	return New(fallback, err.Error())
}

func (r Reason) Error() string { return r.String() }

// List has several reasons, the most important first.
type List []Reason

// Has reports whether one of the reasons has one of the codes.
func (l List) Has(codes ...Code) bool {
	return slices.ContainsFunc(l, func(r Reason) bool { return slices.Contains(codes, r.Code) })
}

// Sentences returns the sentence of each reason.
func (l List) Sentences() []string {
	var all []string
	for _, r := range l {
		all = append(all, r.String())
	}
	return all
}

// String returns the sentences on one line.
func (l List) String() string { return strings.Join(l.Sentences(), "; ") }
