package recipes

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
