package main

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/pflag"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/proto/coordv1"
)

func historyCommand(f *pflag.FlagSet) command {
	limit := f.Int32("limit", 20, "maximum number of changes to print")
	return command{
		use:   "history <key>",
		short: "Print who changed a key, when and how",
		long: `Print the changes of a key, newest first: revision, time, user and size, and the lines that changed. Compactions delete
old changes, but not the time and user of the value that a key has. A ? is what the server does not know, because an earlier
release or etcd made the change.`,
		example: `  coordctl history /config/limit
  coordctl history /config/limit --limit 3 -w json`,
		formats: tableFormats,
		args:    exactly(1, "a key"),
		ask: func(r request) (result, error) {
			if *limit < 1 {
				return result{}, badArguments("history: --limit must be at least 1")
			}
			changes, err := changesOf(r, r.args[0], int(*limit)+1) // the last one only for its value
			return historyResult(changes, int(*limit)), err
		},
	}
}

// changesOf returns the newest changes of a key: at least limit, if it has so many.
func changesOf(r request, key string, limit int) (found []*coordv1.Change, err error) {
	ask := &coordv1.ChangesRequest{Key: []byte(key), Limit: int32(limit)}
	for {
		page, err := coordv1.NewHistoryClient(r.ActiveConnection()).Changes(r.ctx, ask)
		found = append(found, page.GetChanges()...)
		if !page.GetMore() || len(found) >= limit {
			return found, ifUnknown(err, errNoHistory)
		}
		ask.BeforeRevision = found[len(found)-1].GetRevision()
	}
}

var errNoHistory = errors.New("this server keeps no times of changes: it is etcd, an earlier release of coordd, or has --namespace")

func historyResult(changes []*coordv1.Change, limit int) result {
	shown := changes[:min(limit, len(changes))]
	return result{json: map[string][]*coordv1.Change{"changes": shown}, text: func(t *text) {
		t.table("revision", "time", "user", "size", "value")
		for i, c := range shown {
			var before []byte
			if i+1 < len(changes) {
				before = changes[i+1].GetValue()
			}
			t.change(c, before)
		}
	}}
}

func (t *text) change(c *coordv1.Change, before []byte) {
	at, author := "?", "?"
	if c.GetTimeMillis() != 0 {
		at, author = time.UnixMilli(c.GetTimeMillis()).Format(time.RFC3339), cmp.Or(t.cell([]byte(c.GetUser())), "-")
	}
	t.linef("%d  %s  %s  %s", c.GetRevision(), at, author, sizeOf(c))
	if !c.GetDeleted() {
		t.difference(before, c.GetValue())
	}
	t.row(c.GetRevision(), at, author, sizeOf(c), t.cell(c.GetValue()))
	t.field("Revision", c.GetRevision())
	t.quoted("Time", at)
	t.quoted("User", c.GetUser())
	t.field("Deleted", c.GetDeleted())
	t.field("Expired", c.GetExpired())
	t.quoted("Value", t.bytesOf(c.GetValue()))
}

func sizeOf(c *coordv1.Change) string {
	switch {
	case c.GetExpired():
		return "deleted: its lease expired"
	case c.GetDeleted():
		return "deleted"
	}
	return humanBytes(int64(len(c.GetValue())))
}

// difference writes the lines from the first one to the last one that differ between two values.
func (t *text) difference(old, now []byte) {
	from, to := linesOf(old), linesOf(now)
	for len(from) > 0 && len(to) > 0 && from[0] == to[0] {
		from, to = from[1:], to[1:]
	}
	for len(from) > 0 && len(to) > 0 && from[len(from)-1] == to[len(to)-1] {
		from, to = from[:len(from)-1], to[:len(to)-1]
	}
	for _, line := range from {
		t.linef("  - %s", t.cell([]byte(line)))
	}
	for _, line := range to {
		t.linef("  + %s", t.cell([]byte(line)))
	}
}

func linesOf(value []byte) []string {
	if len(value) == 0 {
		return nil
	}
	return strings.Split(strings.TrimSuffix(string(value), "\n"), "\n")
}

// ago matches "10 minutes ago" and "90s".
var ago = regexp.MustCompile(`^(\d+) ?(s|m|h|d|seconds?|minutes?|hours?|days?)( ago)?$`)

// parseAgo reads how long ago a time was. ok is false for a date, and for any other text.
func parseAgo(text string) (_ time.Duration, ok bool) {
	if m := ago.FindStringSubmatch(text); m != nil {
		unit := map[byte]time.Duration{'s': time.Second, 'm': time.Minute, 'h': time.Hour, 'd': 24 * time.Hour}[m[2][0]]
		n, err := strconv.ParseInt(m[1], 10, 64)
		return time.Duration(n) * unit, err == nil && n <= math.MaxInt64/int64(unit)
	}
	d, err := time.ParseDuration(text)
	return d, err == nil && d >= 0
}

// parseMoment reads a time, or how long ago it was.
func parseMoment(text string) (time.Time, error) {
	if d, ok := parseAgo(text); ok {
		return time.Now().Add(-d), nil
	}
	for _, layout := range []string{time.RFC3339, "2006-01-02T15:04:05", "2006-01-02T15:04", time.DateTime, "2006-01-02 15:04", time.DateOnly} {
		if at, err := time.ParseInLocation(layout, text, time.Local); err == nil {
			return at, nil
		}
	}
	return time.Time{}, badArguments("%q is no time: give 10m, '10 minutes ago' or 2026-12-22T10:00", text)
}

// revisionAt returns the revision that was current at a time.
func revisionAt(r request, at time.Time) (int64, error) {
	then, err := coordv1.NewHistoryClient(r.ActiveConnection()).Moment(r.ctx,
		&coordv1.MomentRequest{Moment: &coordv1.MomentRequest_TimeMillis{TimeMillis: at.UnixMilli()}})
	return then.GetRevision(), ifUnknown(err, errNoHistory)
}

func undoCommand(f *pflag.FlagSet) command {
	to := f.String("to", "", "the time whose value to restore: 10m, '10 minutes ago' or 2026-12-22T10:00")
	var at time.Time
	return command{
		use:   "undo <key> --to TIME",
		short: "Give a key the value that it had at a time",
		long: `Give a key the value that it had at a time, or delete it if it did not exist then. The key gets no lease. If somebody
changes the key meanwhile, nothing is written.`,
		example: `  coordctl undo /config/limit --to '10 minutes ago'
  coordctl undo /config/limit --to 2026-12-22T10:00`,
		formats: plainFormats,
		args:    oneFilled("a key"),
		check: func(request) (err error) {
			if *to == "" {
				return badArguments("undo needs one key, and --to")
			}
			at, err = parseMoment(*to)
			return err
		},
		ask: func(r request) (result, error) { return undo(r, r.args[0], at) },
	}
}

func undo(r request, key string, at time.Time) (result, error) {
	from, err := revisionAt(r, at)
	if err != nil {
		return result{}, err
	}
	then, err := r.Get(r.ctx, key, clientv3.WithRev(from))
	if err != nil {
		return result{}, err
	}
	now, err := r.Get(r.ctx, key)
	if err != nil {
		return result{}, err
	}
	seen := int64(0)
	if len(now.Kvs) > 0 {
		seen = now.Kvs[0].ModRevision
	}
	write, did := clientv3.OpDelete(key), "Deleted, as at"
	if len(then.Kvs) > 0 {
		write, did = clientv3.OpPut(key, string(then.Kvs[0].Value)), "Restored from"
	}
	resp, err := r.Txn(r.ctx).If(clientv3.Compare(clientv3.ModRevision(key), "=", seen)).Then(write).Commit()
	if err != nil || !resp.Succeeded {
		return result{}, cmp.Or(err, fmt.Errorf("somebody has changed %q meanwhile; nothing was written", key))
	}
	shown := struct {
		Revision int64 `json:"revision"`
		From     int64 `json:"from"`
		Deleted  bool  `json:"deleted"`
	}{resp.Header.GetRevision(), from, write.IsDelete()}
	return result{json: shown, text: func(t *text) {
		t.linef("%s revision %d", did, from)
		t.field("Revision", shown.Revision)
		t.field("From", shown.From)
		t.field("Deleted", shown.Deleted)
	}}, nil
}
