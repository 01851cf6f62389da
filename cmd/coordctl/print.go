package main

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"
)

// formats lists values of --write-out.
type formats string

const (
	simpleFormat   formats = "simple"
	recordFormats  formats = "json, simple" // see request.record
	plainFormats   formats = "fields, json, simple"
	tableFormats   formats = "fields, json, simple, table"
	messageFormats formats = "fields, json, protobuf, simple"
	allFormats     formats = "fields, json, protobuf, simple, table"
)

func (f formats) list() []string { return strings.Split(string(f), ", ") }

// checkFormat returns an error unless the user chose one of these formats. An empty list accepts anything.
func (r request) checkFormat(has formats) error {
	switch {
	case has == "" || slices.Contains(has.list(), r.format):
		return nil
	case !slices.Contains(allFormats.list(), r.format):
		return withCode(exitBadFeature, fmt.Errorf("unsupported output format %q; use %s", r.format, allFormats))
	}
	return withCode(exitBadFeature, fmt.Errorf("%s not supported as output format of %q; use %s", r.format, r.cmd.CommandPath(), has))
}

// result is what a command prints. If it lacks the message or the table that the user asks for, it appears as simple
// output: for some commands, etcdctl prints the same sentence in every format.
type result struct {
	json    any
	message proto.Message
	text    func(*text) // the formats simple, fields and table
}

// response is a server's response.
type response interface {
	proto.Message
	GetHeader() *pb.ResponseHeader
}

// reply returns the result of a response. write adds what follows its header.
func reply(m response, write func(*text)) result {
	return result{m, m, func(t *text) {
		t.header(m.GetHeader())
		write(t)
	}}
}

// done returns the result of a change whose response contains only a header, with its line of simple output.
func done(m response, format string, args ...any) result {
	return reply(m, func(t *text) { t.linef(format, args...) })
}

// nameList returns the result of a response that lists names.
func nameList(m response, title string, names []string) result {
	return reply(m, func(t *text) {
		t.names(title, names)
		for _, name := range names {
			t.line(name)
		}
	})
}

// number returns a result that is only a number.
func number[N int | int64 | uint64](title string, n N) result {
	return result{json: map[string]N{strings.ToLower(title): n}, text: func(t *text) {
		t.linef("%d", n)
		t.field(title, n)
	}}
}

// printUnless returns err, or prints the result if there is no error.
func (r request) printUnless(res result, err error) error {
	if err != nil {
		return err
	}
	return r.print(res)
}

// print writes a result in a single Write call.
func (r request) print(res result) error {
	encoded, err := res.encode(r.format, r.hex)
	if err != nil {
		return fmt.Errorf("write the answer as %s: %w", r.format, err)
	}
	_, err = r.stdout.Write(encoded)
	return err
}

func (r result) encode(format string, hex bool) ([]byte, error) {
	switch {
	case format == "json":
		encoded, err := json.Marshal(r.json)
		return append(encoded, '\n'), err
	case format == "protobuf" && r.message != nil:
		return proto.Marshal(r.message) // without a newline: a reader decodes all bytes
	}
	t := &text{format: format, hex: hex}
	r.text(t)
	switch {
	case format == "table" && t.columns != nil:
		return t.grid()
	case format == "table", format == "protobuf":
		return r.encode("simple", hex)
	}
	return t.out.Bytes(), nil
}

// record writes one line of a command with recordFormats, as soon as it is found: the text, or value as JSON. JSON omits
// a record whose value is nil. The command fails at its end if a write has failed.
func (r request) record(value any, format string, args ...any) {
	if r.format != "json" {
		fmt.Fprintf(r.stdout, format+"\n", args...)
	} else if value != nil {
		_ = json.NewEncoder(r.stdout).Encode(value) // the buffer keeps a write error for its Flush
	}
}
