package recipes

import "sync"

// refCounted keeps a value for each key that has users. Its zero value is ready, and safe for concurrent use.
type refCounted[K comparable, V any] struct {
	mu     sync.Mutex
	values map[K]V
	users  map[K]int
}

// join adds a user, and returns the value of its key. The first user creates it.
func (r *refCounted[K, V]) join(key K, create func(K) V) V {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.users == nil {
		r.values, r.users = map[K]V{}, map[K]int{}
	}
	if r.users[key] == 0 {
		r.values[key] = create(key)
	}
	r.users[key]++
	return r.values[key]
}

// leave removes a user, and with the last one the value.
func (r *refCounted[K, V]) leave(key K) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.users[key]--
	if r.users[key] > 0 {
		return
	}
	delete(r.users, key)
	delete(r.values, key)
}
