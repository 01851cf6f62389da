package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/e2e/internal/history"
)

// registers returns groups of keys below a prefix.
func registers(prefix string, keysPerGroup int) (groups [][]string) {
	for group := range 4 {
		var keys []string
		for i := range keysPerGroup {
			keys = append(keys, fmt.Sprintf("%s%d/%d", prefix, group, i))
		}
		groups = append(groups, keys)
	}
	return groups
}

// user reads and writes groups of keys. Usually, all keys of a group are written together.
type user struct {
	client  *clientv3.Client
	journal *journal
	name    string // prefix of the user's values
	groups  [][]string
	known   *sync.Map // last known value by key, of all users
	written int
}

// request makes a random request for a group of keys and records what the user learns.
func (u *user) request(ctx context.Context, random *rand.Rand) {
	keys := u.groups[random.IntN(len(u.groups))]
	values, seen := map[string]string{}, map[string]string{}
	var puts, gets []clientv3.Op
	var unchanged []clientv3.Cmp
	for _, key := range keys {
		u.written++
		values[key] = fmt.Sprintf("%s.%d", u.name, u.written) // never written before
		puts, gets = append(puts, clientv3.OpPut(key, values[key])), append(gets, clientv3.OpGet(key))
		if last, ok := u.known.Load(key); ok && last != "" {
			seen[key] = last.(string)
			unchanged = append(unchanged, clientv3.Compare(clientv3.Value(key), "=", seen[key]))
		} else {
			seen[key] = "" // it does not exist
			unchanged = append(unchanged, clientv3.Compare(clientv3.CreateRevision(key), "=", 0))
		}
	}
	r := history.Reply{Call: u.journal.now()}
	var op clientv3.Op
	switch n, single := random.IntN(100), len(keys) == 1; {
	case n < 35 && single:
		r.Put, op = values, clientv3.OpPut(keys[0], values[keys[0]], clientv3.WithPrevKV())
	case n < 35:
		r.Put, op = values, clientv3.OpTxn(nil, puts, nil)
	case n < 60 && single:
		op = gets[0]
	case n < 70 && single:
		r.Serializable, op = true, clientv3.OpGet(keys[0], clientv3.WithSerializable())
	case n < 70:
		op = clientv3.OpTxn(nil, gets, nil)
	case n < 78:
		r.Put, op = map[string]string{keys[0]: ""}, clientv3.OpDelete(keys[0], clientv3.WithPrevKV())
	default:
		r.If, r.Put, op = seen, values, clientv3.OpTxn(unchanged, puts, gets)
	}
	response, err := u.client.Do(within(ctx, requestTimeout), op)
	r.Return = u.journal.now()
	if err == nil {
		learn(&r, keys, response)
	}
	u.journal.note(r, err)
	if err != nil {
		return
	}
	for _, learned := range []map[string]string{r.Put, r.Read} {
		for key, value := range learned {
			u.known.Store(key, value)
		}
	}
}

// learn adds what a response says about the keys.
func learn(r *history.Reply, keys []string, response clientv3.OpResponse) {
	valueOf := func(kvs []*mvccpb.KeyValue) string {
		if len(kvs) == 0 {
			return ""
		}
		return string(kvs[0].Value)
	}
	one := func(value string) map[string]string { return map[string]string{keys[0]: value} }
	if put := response.Put(); put != nil {
		r.Revision, r.If = put.Header.Revision, one(string(put.PrevKv.GetValue()))
	}
	if get := response.Get(); get != nil {
		r.Revision, r.Read = get.Header.Revision, one(valueOf(get.Kvs))
	}
	if deleted := response.Del(); deleted != nil {
		r.Revision, r.If = deleted.Header.Revision, one(valueOf(deleted.PrevKvs))
		if deleted.Deleted == 0 {
			r.Put, r.If, r.Read = nil, nil, one("")
		}
	}
	if txn := response.Txn(); txn != nil {
		r.Revision = txn.Header.Revision
		if txn.Succeeded && r.Put != nil {
			return
		}
		r.Put, r.Read = nil, map[string]string{}
		for i, key := range keys {
			r.Read[key] = valueOf(txn.Responses[i].GetResponseRange().Kvs)
		}
	}
}
