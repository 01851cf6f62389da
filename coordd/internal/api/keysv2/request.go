package keysv2

import (
	"net/http"
	"net/url"
	"path"
	"strconv"
	"strings"
	"time"

	"github.com/coordd/coordd/kvcore/lease"
)

// request is a parsed request for keys.
type request struct {
	method string
	path   string // clean and absolute
	value  string

	contents bool // the path ended in a slash: see needs

	dir, recursive, quorum         bool
	wait, stream, refresh, noValue bool
	prevExist                      *bool
	prevValue                      string
	prevIndex, waitIndex           uint64
	ttl                            *time.Duration // nil: none
}

// parse reads a request. Parameters in the body override those in the query.
func parse(r *http.Request, maxBytes int) (*request, error) {
	if err := r.ParseForm(); err != nil {
		return nil, fail(codeInvalidForm, err.Error(), 0)
	}
	q := &request{method: r.Method, value: r.FormValue("value"), prevValue: r.FormValue("prevValue")}
	f := params{values: r.Form}
	q.prevIndex, q.waitIndex = f.index("prevIndex"), f.index("waitIndex")
	q.recursive, _, q.wait = f.bool("recursive"), f.bool("sorted"), f.bool("wait") // listings are always sorted
	q.dir, q.quorum, q.stream = f.bool("dir"), f.bool("quorum"), f.bool("stream")
	if q.wait && r.Method != http.MethodGet {
		f.fail(codeInvalidField, `"wait" can only be used with GET requests`)
	}
	if r.Form.Has("prevValue") && q.prevValue == "" {
		f.fail(codePrevValueRequired, `"prevValue" cannot be empty`)
	}
	q.noValue = f.bool("noValueOnSuccess")
	q.ttl = f.ttl()
	if r.Form.Has("prevExist") {
		q.prevExist = new(f.bool("prevExist"))
	}
	q.refresh = f.bool("refresh")
	switch {
	case q.refresh && r.Form.Has("value"):
		f.fail(codeRefreshValue, "A value was provided on a refresh")
	case q.refresh && q.ttl == nil:
		f.fail(codeRefreshTTL, "No TTL value set")
	}
	q.path = f.path(strings.TrimPrefix(r.URL.Path, Root))
	q.contents = strings.HasSuffix(r.URL.Path, "/")
	if len(q.value)+len(q.path) > maxBytes {
		f.fail(codeTooLarge, "the value is larger than a request may be")
	}
	return q, f.err
}

// params reads parameters and keeps the first error.
type params struct {
	values url.Values
	err    error
}

func (f *params) fail(code errorCode, cause string) {
	if f.err == nil {
		f.err = fail(code, cause, 0)
	}
}

// path returns the path of a node. ServeMux redirects clients to the clean path before, unless they
// have escaped the part that is not clean.
func (f *params) path(given string) string {
	p := path.Clean("/" + given)
	switch {
	case strings.TrimSuffix(given, "/") != strings.TrimSuffix(p, "/"):
		f.fail(codeInvalidField, "the key is not clean")
	case strings.Contains(p, "\x00"):
		f.fail(codeInvalidField, "the key has a zero byte")
	case strings.Count(p, "/") > maxDepth:
		f.fail(codeInvalidField, "the key is deeper than "+strconv.Itoa(maxDepth))
	}
	return p
}

func (f *params) index(name string) uint64 {
	n, err := strconv.ParseUint(f.values.Get(name), 10, 64)
	if err != nil && f.values.Has(name) {
		f.fail(codeIndexNaN, `invalid value for "`+name+`"`)
	}
	return n
}

func (f *params) bool(name string) bool {
	b, err := strconv.ParseBool(f.values.Get(name))
	if err != nil && f.values.Has(name) {
		shown := strconv.Quote(name)
		if name == "prevExist" || name == "refresh" {
			shown = name // as in etcd
		}
		f.fail(codeInvalidField, "invalid value for "+shown)
	}
	return b
}

// ttl returns nil if there is no TTL or if it is empty.
func (f *params) ttl() *time.Duration {
	text := f.values.Get("ttl")
	if text == "" {
		return nil
	}
	n, err := strconv.ParseUint(text, 10, 64)
	if err != nil || n > lease.MaxTTLSeconds {
		f.fail(codeTTLNaN, `invalid value for "ttl"`)
	}
	return new(time.Duration(n) * time.Second)
}
