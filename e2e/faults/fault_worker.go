package main

import (
	"fmt"
	"path/filepath"
	"time"

	"github.com/coordd/coordd/e2e/holders"
	"github.com/coordd/coordd/e2e/network"
	"github.com/coordd/coordd/e2e/trial"
)

// lockProcess is a worker with its host.
type lockProcess struct {
	*holders.Process
	host    *network.Host
	options WorkerOptions
}

// startWorkers starts the resource and three workers, each on its own host, until the end of the trial. For the first one, the
// store's clock runs fast by the allowed drift. The second one uses a lock delay.
func (l *Lab) startWorkers(t *trial.T) {
	socket := filepath.Join(l.Dir, "resource")
	listener, err := holders.Listen(socket, map[string]any{"Resource": l.resource, "Notes": &l.notes})
	t.Check(err)
	t.Cleanup(func() { listener.Close() })
	for i, o := range []WorkerOptions{{FastBy: 1, MaxDrift: 0.25}, {LockDelay: time.Second}, {}} {
		o.Socket, o.Endpoints = socket, endpoints(l.first)
		w := &lockProcess{options: o}
		w.host, err = l.Net.AddHost(fmt.Sprintf("%s-%d", usersHost, i+1))
		t.Check(err)
		t.Check(w.start(l.Dir))
		t.Cleanup(func() { w.Kill() })
		l.workers = append(l.workers, w)
	}
}

func (w *lockProcess) start(dir string) error {
	p, err := holders.Start(dir, w.host.Name, roleWorker, w.host.Do)
	if err != nil {
		return err
	}
	w.Process = p
	return w.Call(lasting(time.Minute), "Start", w.options)
}

// workerFaults returns the faults of processes that use locks, and of their links.
func workerFaults() []Fault {
	ofWorker := func(name string, begin func(*Lab, *lockProcess) (end func())) Fault {
		return simple(name, func(l *Lab) (string, func()) {
			w := l.workers[l.random.IntN(len(l.workers))]
			return w.Name, begin(l, w)
		})
	}
	ofLinks := func(name string, k links) Fault {
		return ofWorker(name, func(l *Lab, w *lockProcess) func() { return l.Net.Impose(k.rule(w.Name)) })
	}
	return []Fault{
		ofWorker("kill worker", func(l *Lab, w *lockProcess) func() {
			w.Kill()
			return func() { l.check(w.start(l.Dir)) }
		}),
		ofWorker("stop worker", func(_ *Lab, w *lockProcess) func() { // usually it holds a lock
			w.Stop()
			return w.Resume
		}),
		ofLinks("cut off worker", links{out: cut, in: cut}),
		ofLinks("worker not heard", links{out: cut}),
		ofLinks("worker hears nothing", links{in: cut}),
		ofLinks("slow worker", links{out: slow, in: slow}),
	}
}
