package main

import (
	"bytes"
	"fmt"
	"strconv"
	"strings"
	"text/tabwriter"
	"unicode"

	"github.com/dustin/go-humanize"
	"github.com/olekukonko/tablewriter"
	"github.com/olekukonko/tablewriter/tw"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
)

// text collects a result in one of the formats for operators and shell scripts. A result describes itself for all three;
// each method has an effect only in its own format:
//
//	simple  line, linef, pair
//	fields  field, quoted, names, header, keyValue, gap
//	table   table, row
type text struct {
	out     bytes.Buffer
	format  string
	hex     bool
	columns []string
	rows    [][]any
}

func (t *text) line(s string) { t.linef("%s", s) }

func (t *text) linef(format string, args ...any) { t.writeIn("simple", format, args...) }

// writeIn writes a line if the output has the given format.
func (t *text) writeIn(only, format string, args ...any) {
	if t.format == only {
		fmt.Fprintf(&t.out, format, args...)
		t.out.WriteByte('\n')
	}
}

// pair writes a key and its value, each on its own line.
func (t *text) pair(kv *mvccpb.KeyValue) {
	t.line(t.bytesOf(kv.GetKey()))
	t.line(t.bytesOf(kv.GetValue()))
}

// align turns the tabs of all lines so far into columns. flags are those of package tabwriter.
func (t *text) align(flags uint) {
	if t.format != "simple" {
		return
	}
	var aligned strings.Builder
	columns := tabwriter.NewWriter(&aligned, 0, 0, 2, ' ', flags)
	_, _ = t.out.WriteTo(columns) // writes to memory do not fail
	_ = columns.Flush()
	for line := range strings.Lines(aligned.String()) {
		t.line(strings.TrimRight(line, " \n"))
	}
}

// field writes a name and a value. The caller uses quoted where etcdctl quotes strings.
func (t *text) field(name string, value any) { t.writeIn("fields", "%q : %v", name, value) }

func (t *text) quoted(name, value string) { t.writeIn("fields", "%q : %q", name, value) }

// gap ends the fields of one item of a list.
func (t *text) gap() { t.writeIn("fields", "") }

func (t *text) names(name string, list []string) {
	var quoted []byte
	for _, n := range list {
		quoted = fmt.Appendf(quoted, " %q", n)
	}
	t.writeIn("fields", "%q :%s", name, quoted)
}

func (t *text) header(h *pb.ResponseHeader) {
	t.field("ClusterID", t.memberID(h.GetClusterId()))
	t.field("MemberID", t.memberID(h.GetMemberId()))
	if h.GetRevision() > 0 { // only responses about keys have a revision
		t.field("Revision", h.GetRevision())
	}
	t.field("RaftTerm", h.GetRaftTerm())
}

// keyValue writes the fields of a key, with a prefix before their names.
func (t *text) keyValue(prefix string, kv *mvccpb.KeyValue) {
	if t.format != "fields" { // there may be millions of keys
		return
	}
	t.quoted(prefix+"Key", string(kv.GetKey()))
	t.field(prefix+"CreateRevision", kv.GetCreateRevision())
	t.field(prefix+"ModRevision", kv.GetModRevision())
	t.field(prefix+"Version", kv.GetVersion())
	t.quoted(prefix+"Value", string(kv.GetValue()))
	t.field(prefix+"Lease", t.leaseID(kv.GetLease()))
}

// previous writes what a key was before a change, if the response has that.
func (t *text) previous(kv *mvccpb.KeyValue) {
	if kv != nil {
		t.pair(kv)
		t.keyValue("Prev", kv)
	}
}

// table sets the titles of the table's columns.
func (t *text) table(columns ...string) { t.columns = columns }

func (t *text) row(cells ...any) { t.rows = append(t.rows, cells) }

// rowAndLine adds a row, which is a line with commas in simple output.
func (t *text) rowAndLine(cells ...any) {
	t.row(cells...)
	t.line(withCommas(cells...))
}

func withCommas(cells ...any) string {
	return strings.TrimSuffix(fmt.Sprintf(strings.Repeat("%v, ", len(cells)), cells...), ", ")
}

func (t *text) grid() ([]byte, error) {
	cfg := tablewriter.NewConfigBuilder().WithRowAlignment(tw.AlignRight).Build()
	table := tablewriter.NewTable(&t.out, tablewriter.WithConfig(cfg))
	table.Header(t.columns)
	if err := table.Bulk(t.rows); err != nil {
		return nil, err
	}
	if err := table.Render(); err != nil {
		return nil, err
	}
	return t.out.Bytes(), nil
}

// bytesOf returns b unchanged, or with --hex every byte as \x and two digits.
func (t *text) bytesOf(b []byte) string {
	if !t.hex || len(b) == 0 {
		return string(b)
	}
	return `\x` + strings.ReplaceAll(fmt.Sprintf("% x", b), " ", `\x`)
}

// cell returns bytesOf for a table cell. It quotes text that a terminal would not show unchanged.
func (t *text) cell(b []byte) string {
	s := t.bytesOf(b)
	if strings.TrimSpace(s) != s || strings.ContainsFunc(s, func(r rune) bool { return !unicode.IsPrint(r) || r == unicode.ReplacementChar }) {
		return strconv.Quote(s)
	}
	return s
}

// memberID formats a member's or cluster's ID for the fields format.
func (t *text) memberID(id uint64) string {
	if t.hex {
		return hexID(id)
	}
	return strconv.FormatUint(id, 10)
}

// leaseID formats a lease's ID for the fields format.
func (t *text) leaseID(id int64) string {
	if t.hex {
		return fmt.Sprintf("%016x", id)
	}
	return strconv.FormatInt(id, 10)
}

// hexID formats the ID of a member or cluster as all commands show it.
func hexID(id uint64) string { return strconv.FormatUint(id, 16) }

func humanBytes(n int64) string { return humanize.Bytes(uint64(max(n, 0))) }
