package webapi

import (
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/coordd/coordd/locksmith/slots"
)

// FuzzParse: a request either is rejected as malformed or has a group.
func FuzzParse(f *testing.F) {
	f.Add("GET", "group=web&lines=5", "")
	f.Add("GET", "group=%zz&cluster=true", "")
	f.Add("GET", "cluster=&lines={}", "")
	f.Add("POST", "", `{"group":"web","max":3,"cluster":null}`)
	f.Add("POST", "", `null`)
	f.Add("POST", "group=web", `{"fence":1e3}`)
	const allowed = "group cluster machine lines reason max fence force"
	f.Fuzz(func(t *testing.T, method, query, body string) {
		r := httptest.NewRequest("POST", "/", strings.NewReader(body))
		r.Method, r.URL.RawQuery = method, query
		q, err := parse(r, allowed)
		switch {
		case err != nil && apiErrorOf(err).status != 400:
			t.Errorf("parse failed with %+v, want status 400", apiErrorOf(err))
		case err == nil && query == "" && body == "" && q.Group != slots.DefaultGroup:
			t.Errorf("an empty request is for group %q", q.Group)
		}
		if _, err := parse(r, ""); err == nil && method == "GET" && query != "" && strings.Trim(query, "&") != "" {
			t.Errorf("%q is accepted, but no field is allowed", query)
		}
	})
}
