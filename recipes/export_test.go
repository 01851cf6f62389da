package recipes

import (
	"maps"
	"slices"
)

// ServerEndpoint is a store that needs no certificate and no user, for the examples of package recipes_test.
func ServerEndpoint() (string, error) { return plain.start() }

// SetPlainStore sets the store of ServerEndpoint.
func SetPlainStore(run func() (endpoint string, stop func(), err error)) { plain.run = run }

// SetCoordd sets the store for tests that need coordd.
func SetCoordd(run func() (endpoint string, stop func(), err error)) { realCoordd.run = run }

// AddStore gives tests another store to run on. StopStores calls stop.
func AddStore(name string, run func() (endpoint string, stop func(), err error)) {
	stores[name] = &store{run: run}
}

// StopStores stops the stores that tests have started.
func StopStores() {
	for _, s := range append(slices.Collect(maps.Values(stores)), plain) {
		if s.stop != nil {
			s.stop()
		}
	}
}
