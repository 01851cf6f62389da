// Package play is the playground: real coordd members on loopback, clients that write to them, and a page on which
// beginners can kill the leader and see what happens.
//
//	browser ── page, one stream of moments, actions ── server
//	                                                     │
//	members ── proxies ── members   writers   workers and their ledger   machines and their slots
//
// Five times per second, the recorder stores everything visible in a [Moment]. It keeps the moments of the last five
// minutes, so that the page can show the past. The proxies also read the Raft messages, so that the page can replay
// each [Election].
package play

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"sync"
	"syscall"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// MaxMembers is the largest cluster of a playground.
const MaxMembers = 7

// Config configures a playground. Every field is required.
type Config struct {
	Coordd  string   // path of the server's executable
	Worker  []string // command that calls Work with the arguments appended to it
	Members int      // 1, 3, 5 or 7
}

// Playground is a running playground. Stop ends everything that it has started.
type Playground struct {
	URL string // of the page

	config  Config
	ctx     context.Context // ends with Stop
	cancel  context.CancelFunc
	tasks   sync.WaitGroup
	actions sync.RWMutex // each action reads it; Stop takes it permanently
	dir     *os.File     // contains all data
	http    http.Server
	record  *recorder
	client  *clientv3.Client

	changing sync.Mutex // held during a membership change; allows one at a time
	named    int        // members that ever got a name; guarded by changing

	mu        sync.Mutex // guards the fields below
	now       Moment     // the next one; observe adds its members, links and election
	nodes     []*node    // in the order in which they were added
	traffic   *traffic
	faults    map[pair]fault
	sent      map[pair]int // bytes since the last moment
	lastWrite time.Time    // time of the last acknowledged write
}

// Start starts the members and serves the page. It does not wait until the members serve clients: the page shows how
// they elect their first leader.
func Start(c Config) (_ *Playground, err error) {
	began := time.Now()
	p := &Playground{config: c, record: newRecorder(began), traffic: newTraffic(began), faults: map[pair]fault{}, sent: map[pair]int{}}
	if p.dir, err = newDir(); err != nil {
		return nil, err
	}
	p.ctx, p.cancel = context.WithCancel(context.Background())
	defer func() {
		if err != nil {
			err = errors.Join(err, p.Stop())
		}
	}()
	if err := p.startMembers(); err != nil {
		return nil, err
	}
	for i := range writerCount {
		client, err := newClient(p.endpoints()...)
		if err != nil {
			return nil, err
		}
		w := &writer{Playground: p, client: client, key: fmt.Sprintf("play/writer-%d", i+1)}
		p.spawn(func() { w.run(i) })
	}
	p.spawn(p.observe)
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, fmt.Errorf("playground: %w", err)
	}
	p.URL = "http://" + listener.Addr().String() + "/"
	p.http.Handler, p.http.ReadHeaderTimeout = p.handler(), 10*time.Second
	p.spawn(func() { _ = p.http.Serve(listener) }) // returns when Stop closes the server
	return p, nil
}

// spawn starts every goroutine of the playground. Stop waits for them.
func (p *Playground) spawn(f func()) { p.tasks.Go(f) }

// locked calls f with mu held.
func (p *Playground) locked(f func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	f()
}

// Stop kills the members and deletes their data.
func (p *Playground) Stop() error {
	p.cancel()
	p.http.Close()
	p.actions.Lock()
	p.tasks.Wait()
	if p.client != nil {
		p.client.Close()
	}
	defer p.dir.Close()
	if err := os.RemoveAll(p.dir.Name()); err != nil {
		return fmt.Errorf("playground: remove its data: %w", err)
	}
	return nil
}

const dirPattern = "coordd-play-*"

// newDir creates the directory of a playground and locks it for the playground's lifetime. It also removes the unlocked
// directories of killed playgrounds.
func newDir() (*os.File, error) {
	found, _ := filepath.Glob(filepath.Join(os.TempDir(), dirPattern)) // the pattern is well formed
	for _, name := range found {
		if content, err := os.ReadDir(name); err != nil || len(content) == 0 {
			continue // another user's directory, or one whose playground has not locked it yet
		}
		if dir, err := lockDir(name); err == nil {
			_ = os.RemoveAll(name) // the next playground removes the rest
			_ = dir.Close()        // nothing was written
		}
	}
	name, err := os.MkdirTemp("", dirPattern)
	if err != nil {
		return nil, fmt.Errorf("playground: %w", err)
	}
	dir, err := lockDir(name)
	if err != nil {
		return nil, fmt.Errorf("playground: lock its directory: %w", err)
	}
	return dir, nil
}

func lockDir(name string) (*os.File, error) {
	dir, err := os.Open(name)
	if err != nil {
		return nil, err
	}
	if err := syscall.Flock(int(dir.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); err != nil {
		_ = dir.Close() // nothing was written
		return nil, err
	}
	return dir, nil
}
