// Package output encodes the result of a command in the formats of --write-out. A command describes its [Result] once,
// for all formats.
package output

import (
	"encoding/json"
	"strconv"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"
)

// Formats lists values of --write-out.
type Formats string

// The sets of formats that commands support.
const (
	SimpleFormat   Formats = "simple"
	RecordFormats  Formats = "json, simple" // see cli.Request.SlotRequest
	PlainFormats   Formats = "fields, json, simple"
	TableFormats   Formats = "fields, json, simple, table"
	MessageFormats Formats = "fields, json, protobuf, simple"
	AllFormats     Formats = "fields, json, protobuf, simple, table"
)

// List returns the names of the formats.
func (f Formats) List() []string { return strings.Split(string(f), ", ") }

// Result is what a command prints. If it lacks the message or the table that the user asks for, it appears as simple
// output: for some commands, etcdctl prints the same sentence in every format.
type Result struct {
	JSON    any           // the format json
	Message proto.Message // the format protobuf
	Text    func(*Text)   // the formats simple, fields and table
}

// Response is a server's response.
type Response interface {
	proto.Message
	GetHeader() *pb.ResponseHeader
}

// Reply returns the result of a response. write adds what follows its header.
func Reply(m Response, write func(*Text)) Result {
	return Result{JSON: m, Message: m, Text: func(t *Text) {
		t.Header(m.GetHeader())
		write(t)
	}}
}

// Done returns the result of a change whose response contains only a header, with its line of simple output.
func Done(m Response, format string, args ...any) Result {
	return Reply(m, func(t *Text) { t.Linef(format, args...) })
}

// NameList returns the result of a response that lists names.
func NameList(m Response, title string, names []string) Result {
	return Reply(m, func(t *Text) {
		t.Names(title, names)
		for _, name := range names {
			t.Line(name)
		}
	})
}

// Number returns a result that is only a number.
func Number[N int | int64 | uint64](title string, n N) Result {
	return Result{JSON: map[string]N{strings.ToLower(title): n}, Text: func(t *Text) {
		t.Linef("%d", n)
		t.Field(title, n)
	}}
}

// Encode returns the result in a format of --write-out. hex is the value of --hex.
func (r Result) Encode(format string, hex bool) ([]byte, error) {
	switch {
	case format == "json":
		encoded, err := json.Marshal(r.JSON)
		return append(encoded, '\n'), err
	case format == "protobuf" && r.Message != nil:
		return proto.Marshal(r.Message) // without a newline: a reader decodes all bytes
	}
	t := &Text{format: format, hex: hex}
	r.Text(t)
	switch {
	case format == "table" && t.columns != nil:
		return t.grid()
	case format == "table", format == "protobuf":
		return r.Encode("simple", hex)
	}
	return t.out.Bytes(), nil
}

// Range returns the result of a read of keys, as coordctl get prints it.
func Range(resp *pb.RangeResponse) Result {
	return Reply(resp, func(t *Text) {
		t.Table("key", "value", "create revision", "mod revision", "version", "lease")
		for _, kv := range resp.GetKvs() {
			t.Pair(kv)
			t.KeyValue("", kv)
			if t.format == "table" { // there may be millions of keys
				t.Row(t.Cell(kv.GetKey()), t.Cell(kv.GetValue()),
					kv.GetCreateRevision(), kv.GetModRevision(), kv.GetVersion(), strconv.FormatInt(kv.GetLease(), 16))
			}
		}
		t.Field("More", resp.GetMore())
		t.Field("Count", resp.GetCount())
	})
}
