package webapi

import (
	"encoding/json"
	"errors"
	"io"
	"math"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/locksmith/operator"
	"github.com/coordd/coordd/locksmith/operator/report"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/recipes/input"
)

// This file reads a request. Its fields are the same in the query of a GET and in the JSON body of a POST. A field that the route does
// not know is an error, because a misspelt one could otherwise widen an action to more machines.

// request has the fields of all routes, and what the handler has found out about the client.
type request struct {
	Group   string `json:"group"`
	Cluster bool   `json:"cluster"`
	Machine string `json:"machine"`
	Lines   int    `json:"lines"`
	Reason  string `json:"reason"`
	Max     *int   `json:"max"`
	Fence   int64  `json:"fence"`
	Force   bool   `json:"force"`
	selection
	seenFields
	scheduleFields
	rolloutFields

	fields   map[string]json.RawMessage // as they were sent
	client   *clientv3.Client
	by       string       // who makes the request, see identify
	hasUsers bool         // the store asks its clients who they are
	in       *slots.Group // the group that Group names
}

// seenFields say what the client saw when it chose an action. They are those of [operator.Seen].
type seenFields struct {
	Since *time.Time `json:"since"`
	Max   *int       `json:"old_max"`
}

// parse reads a request and rejects fields that are not allowed.
func parse(r *http.Request, allowed string) (*request, error) {
	read := fieldsOfBody
	if r.Method == http.MethodGet {
		read = fieldsOfQuery
	}
	fields, err := read(r)
	if err != nil {
		return nil, err
	}

	for name := range fields {
		if !slices.Contains(strings.Fields(allowed), name) {
			return nil, invalid("%q is no field of this request; it may have: %s", name, allowed)
		}
	}
	if fields["group"] != nil && fields["cluster"] != nil {
		return nil, invalid("give group or cluster, not both")
	}

	// Decode the fields over the defaults.
	q := &request{Group: slots.DefaultGroup, Lines: 50, selection: selection{Limit: math.MaxInt}, fields: fields}
	text, err := json.Marshal(fields)
	if err == nil {
		err = json.Unmarshal(text, q)
	}
	if wrong, ok := errors.AsType[*json.UnmarshalTypeError](err); ok {
		return nil, invalid("%s cannot be a %s", wrong.Field[strings.LastIndex(wrong.Field, ".")+1:], wrong.Value) // without embedded types
	}
	if err != nil {
		return nil, invalid("a field cannot be read: %v", err)
	}

	// Check the values.
	if q.Group, err = input.Clean(q.Group); err != nil {
		return nil, invalid("group: %v", err)
	}
	if machine, err := input.Clean(q.Machine); err == nil { // the id in a damaged record can have any character
		q.Machine = machine
	}
	if err := operator.CheckReason(q.Reason); err != nil {
		return nil, invalid("reason: %v", err)
	}
	if err := q.validate(); err != nil {
		return nil, err
	}
	return q, q.rejectEmpty()
}

// rejectMissing returns an error if a request has no machine or no reason, although its route takes one. Only the routes of
// rollouts do without a reason.
func (q *request) rejectMissing(routeName string, allowed []string) error {
	if slices.Contains(allowed, "machine") && q.Machine == "" {
		return errNoMachine
	}

	needsReason := slices.Contains(allowed, "reason") && !strings.HasPrefix(routeName, "rollout/")
	if needsReason && q.Reason == "" {
		return errNoReason
	}
	return nil
}

func (q *request) has(field string) bool { return q.fields[field] != nil }

// fieldsOfBody returns the fields of a POST. An empty body has none.
func fieldsOfBody(r *http.Request) (fields map[string]json.RawMessage, err error) {
	if r.URL.RawQuery != "" {
		return nil, invalid("put the fields into the body: only GET has them in the query")
	}

	text, err := io.ReadAll(r.Body)
	if _, large := errors.AsType[*http.MaxBytesError](err); large {
		return nil, errTooLarge
	}
	if err != nil {
		return nil, invalid("the body cannot be read: %v", err)
	}

	if len(text) == 0 {
		return nil, nil
	}
	if err := json.Unmarshal(text, &fields); err != nil {
		return nil, invalid(`the body must be a JSON object such as {"group":"web"}: %v`, err)
	}
	return fields, nil
}

// fieldsOfQuery converts the parameters of a GET to JSON. It reads numbers and booleans as such, except in fields that are always text:
// a group may be called 1.
func fieldsOfQuery(r *http.Request) (map[string]json.RawMessage, error) {
	values, err := url.ParseQuery(r.URL.RawQuery)
	if err != nil {
		return nil, invalid("the query cannot be read: %v", err)
	}

	fields := map[string]json.RawMessage{}
	for name, all := range values {
		if len(all) > 1 {
			return nil, invalid("%s is in the query more than once", name)
		}
		fields[name] = json.RawMessage(all[0])
		isText := slices.Contains([]string{"group", "machine", "id", "find"}, name)
		if isText || !json.Valid(fields[name]) {
			fields[name] = encode(all[0])
		}
	}
	return fields, nil
}

// reports returns the reader of plans and reports for this request.
func (q *request) reports() *report.Reader {
	reader := report.NewReader(q.client, slots.DefaultPrefix).KnowingUsers(q.hasUsers)
	if q.DryRun {
		return reader.DryRun()
	}
	return reader
}

// actions returns the actions of locksmithctl, in the name of the client.
func (q *request) actions() *operator.Actions {
	return &operator.Actions{Reports: q.reports(), Group: q.in, By: q.by, Seen: operator.Seen(q.seenFields), IsGroupNamed: q.has("group")}
}
