package grpcserver

import "sync"

// A Task sends messages of a stream whenever another goroutine wakes it. The tasks of a connection take turns on one
// goroutine. So an event for many streams wakes few goroutines, and its messages leave in few writes.
type Task struct {
	run   func()
	call  *Call // nil for a call in this process
	queue *tasks

	// queue.mu guards all below.
	woken bool // run must be called, perhaps once more
	busy  bool // the task is in queue.ready or runs
}

// NewTask returns a task of the call. It may still run after the end of the call.
func (m *Reply) NewTask(run func()) *Task {
	if m.call == nil {
		return &Task{run: run, queue: &tasks{mu: new(sync.Mutex)}}
	}
	return &Task{run: run, call: m.call, queue: &m.call.conn.tasks}
}

// Wake makes the task run soon. It does not wait.
func (t *Task) Wake() {
	t.Queue()
	t.queue.run()
}

// Queue is Wake for tasks that are ready together. They begin at [Call.Flush], so that their messages leave in one write.
func (t *Task) Queue() {
	q := t.queue
	q.mu.Lock()
	defer q.mu.Unlock()
	if t.woken = true; !t.busy {
		t.busy = true
		q.ready = append(q.ready, t)
	}
}

// run starts a goroutine for the queued tasks if there is none. It returns false if there is nothing to run.
func (q *tasks) run() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.active == nil {
		q.start()
	}
	return q.active != nil
}

// tasks are the tasks of a connection, or the only one of a stream in this process.
type tasks struct {
	mu *sync.Mutex // guards all below; of the connection

	ready  []*Task // in order
	active *Task   // runs on the goroutine that will run the others and then flush; nil: there is none
}

// start starts a goroutine for the tasks that are ready. The caller holds tasks.mu.
func (q *tasks) start() {
	if t := q.next(); t != nil {
		go q.work(t)
	}
}

// next removes the next task, if there is one, and makes it the active one. The caller holds tasks.mu.
func (q *tasks) next() *Task {
	q.active = nil
	if len(q.ready) > 0 {
		q.active, q.ready = q.ready[0], q.ready[1:]
		q.active.woken = false
	}
	return q.active
}

// work runs a task, and then those that are ready. If the task has waited, another goroutine runs them: see MayWait.
func (q *tasks) work(t *Task) {
	for t != nil {
		t.run()
		t = q.after(t)
	}
}

// after returns the next task for the goroutine that has run t.
func (q *tasks) after(t *Task) (next *Task) {
	q.mu.Lock()
	if t.busy = t.woken; t.busy {
		q.ready = append(q.ready, t)
	}
	if q.active == t || q.active == nil { // otherwise another goroutine runs the tasks, and will flush
		next = q.next()
	}
	idle := q.active == nil
	q.mu.Unlock()
	if idle && t.call != nil {
		if rest := t.call.conn.flushNow(); rest != nil {
			rest() // this goroutine may wait for the client
		}
	}
	return next
}

// MayWait must be called before a task of the call waits for anything but SendMsg. It lets another goroutine run the
// connection's other tasks.
func (m *Reply) MayWait() {
	if m.call == nil {
		return
	}
	c := m.call.conn
	c.mu.Lock()
	leads := c.tasks.active != nil && c.tasks.active.call == m.call
	if leads {
		c.tasks.start()
	}
	c.mu.Unlock()
	if leads {
		c.flush()
	}
}
