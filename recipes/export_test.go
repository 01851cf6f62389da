package recipes

import (
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// SetCoordd sets the store for tests that need coordd.
func SetCoordd(run func() (endpoint string, stop func(), err error)) { realCoordd.run = run }

// AddStore gives tests another store to run on. StopStores calls stop.
func AddStore(name string, run func() (endpoint string, stop func(), err error)) {
	stores[name] = &store{run: run}
}

// StopStores stops the stores that tests have started.
func StopStores() {
	for _, s := range stores {
		if s.stop != nil {
			s.stop()
		}
	}
}

// OnEachStore runs a test with a client of coordd, and with one of etcd.
func OnEachStore(t *testing.T, test func(*testing.T, *clientv3.Client)) {
	onEachStore(t, func(f *fixture) { test(f.T, f.client) })
}

// OpenSessionOn returns a session that claims to run on a host.
func OpenSessionOn(t *testing.T, client *clientv3.Client, host string) *Session {
	s := openSession(t, client, 60)
	s.host = host
	return s
}
