package keysv2

import (
	"encoding/json"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
)

func put(key, value string, modified int64) *mvccpb.Event {
	return &mvccpb.Event{Kv: &mvccpb.KeyValue{Key: []byte(key), Value: []byte(value), ModRevision: modified}}
}

// gone7 returns the deletion of a key at revision 7.
func gone7(key string) *mvccpb.Event {
	return &mvccpb.Event{Type: mvccpb.Event_DELETE, Kv: &mvccpb.KeyValue{Key: []byte(key), ModRevision: 7}}
}

// after adds the previous value to an event.
func after(e *mvccpb.Event, value string, lease int64) *mvccpb.Event {
	e.PrevKv = &mvccpb.KeyValue{Key: e.Kv.Key, Value: []byte(value), ModRevision: 3, Lease: lease}
	return e
}

// TestEventsOfARevision: the record says what a revision did. Without a record, a lease ended or a
// v3 client made the change.
func TestEventsOfARevision(t *testing.T) {
	for name, c := range map[string]struct {
		changes []*mvccpb.Event
		want    string
	}{
		"recorded": {[]*mvccpb.Event{put(Root, `{"action":"update","key":"/a"}`, 7), after(put(Root+"//a", "#v2 created=2\nnew", 7), "old", 0)},
			`[{"action":"update","node":{"key":"/a","value":"new","modifiedIndex":7,"createdIndex":2},"prevNode":{"key":"/a","value":"old","modifiedIndex":3,"createdIndex":3}}]`},
		"created parents": {[]*mvccpb.Event{put(Root, `{"action":"set","key":"/a/b"}`, 7), put(Root+"//a", "#v2 dir\n", 7), put(Root+"/a//b", "v", 7)},
			`[{"action":"set","node":{"key":"/a/b","value":"v","modifiedIndex":7,"createdIndex":7}}]`},
		"deleted directory": {[]*mvccpb.Event{put(Root, `{"action":"delete","key":"/a"}`, 7), after(gone7(Root+"//a"), "#v2 dir\n", 0), after(gone7(Root+"/a//b"), "v", 0)},
			`[{"action":"delete","node":{"key":"/a","dir":true,"modifiedIndex":7,"createdIndex":3},"prevNode":{"key":"/a","dir":true,"modifiedIndex":3,"createdIndex":3}}]`},
		"record without an action": {[]*mvccpb.Event{put(Root, `{"action":"","key":"/a"}`, 7), put(Root+"//a", "v", 7)}, `null`},
		"expired lease": {[]*mvccpb.Event{after(gone7(Root+"//a"), "v", 5)},
			`[{"action":"expire","node":{"key":"/a","modifiedIndex":7,"createdIndex":3},"prevNode":{"key":"/a","value":"v","modifiedIndex":3,"createdIndex":3}}]`},
		"expired lease, compacted value": {[]*mvccpb.Event{gone7(Root + "//a")}, `[{"action":"expire","node":{"key":"/a","modifiedIndex":7}}]`},
		"put by v3":                      {[]*mvccpb.Event{put(Root+"//a", "v", 7)}, `[{"action":"set","node":{"key":"/a","value":"v","modifiedIndex":7,"createdIndex":7}}]`},
		"deleted by v3": {[]*mvccpb.Event{after(gone7(Root+"//a"), "v", 0)},
			`[{"action":"delete","node":{"key":"/a","modifiedIndex":7,"createdIndex":3},"prevNode":{"key":"/a","value":"v","modifiedIndex":3,"createdIndex":3}}]`},
		"key of no node":             {[]*mvccpb.Event{put(Root+"/stray", "v", 7)}, `null`},
		"record with an invalid key": {[]*mvccpb.Event{put(Root, `{"action":"set","key":"nowhere"}`, 7), put(Root+"//a", "v", 7)}, `null`},
		"record that is not JSON":    {[]*mvccpb.Event{put(Root, `mine`, 7), put(Root+"//a", "v", 7)}, `[{"action":"set","node":{"key":"/a","value":"v","modifiedIndex":7,"createdIndex":7}}]`},
	} {
		var events []*Event
		for made, change := range recordsOf(c.changes) {
			events = append(events, made.event(change, time.Unix(0, 0)))
		}
		got, err := json.Marshal(events)
		if err != nil || string(got) != c.want {
			t.Errorf("%s: %s, %v\nwant %s", name, got, err, c.want)
		}
	}
}

func TestWhichEventsAWatcherGets(t *testing.T) {
	file := func(action, key string) *Event { return &Event{Action: action, Node: &Node{Key: key}} }
	dir := func(action, key string) *Event { return &Event{Action: action, Node: &Node{Key: key, Dir: true}} }
	for _, c := range []struct {
		path      string
		recursive bool
		event     *Event
		want      bool
	}{
		{"/a", false, file(actionSet, "/a"), true},
		{"/a", false, file(actionSet, "/a/b"), false},
		{"/a", true, file(actionSet, "/a/b"), true},
		{"/a", true, file(actionSet, "/ab"), false},
		{"/", true, file(actionSet, "/a"), true},
		{"/", false, file(actionSet, "/a"), false},
		{"/a", true, file(actionSet, "/a/_b/c"), false},
		{"/a/_b", true, file(actionSet, "/a/_b/c"), true},
		{"/a/_b", false, file(actionSet, "/a/_b"), true},
		{"/a/b/c", false, dir(actionDelete, "/a"), true},
		{"/a/b/c", false, dir(actionExpire, "/a/b"), true},
		{"/a/b/c", false, dir(actionUpdate, "/a"), false},
		{"/a/b/c", false, file(actionDelete, "/a"), false},
	} {
		if got := (&request{path: c.path, recursive: c.recursive}).wants(c.event); got != c.want {
			t.Errorf("a watcher of %s (recursive: %v) gets the event %s of %s: %v", c.path, c.recursive, c.event.Action, c.event.Node.Key, got)
		}
	}
}

func TestRebootGroup(t *testing.T) {
	for path, want := range map[string]string{
		"semaphore": "", "groups/a/semaphore": "a", "groups/a+b%2Fc/semaphore": "a b/c",
		"groups//semaphore": "!", "groups/a/b/semaphore": "!", "groups/%zz/semaphore": "!", "groups/a": "!", "other": "!", "semaphore/x": "!",
	} {
		got, ok := rebootGroup(rebootLockBase + "/" + path)
		if ok != (want != "!") || ok && got != want {
			t.Errorf("the group of %s is %q, %v", path, got, ok)
		}
	}
	if _, ok := rebootGroup("/semaphore"); ok {
		t.Error("rebootGroup accepts /semaphore, which is no reboot lock")
	}
}
