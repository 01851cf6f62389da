package rpc

import (
	"cmp"
	"context"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"runtime"
	"sync"
	"time"

	"golang.org/x/crypto/bcrypt"

	"github.com/coordd/coordd/coordd/internal/cluster/raftnode"
	"github.com/coordd/coordd/kvcore/auth"
	"github.com/coordd/coordd/recipes/retry"
)

const (
	// These bound the requests that wait for a password hash: in all, per host, and per user of a host. A host is one
	// address, or one IPv6 network. Those of a user count for both.
	maxPasswordsWaiting = 2048
	maxPasswordsOfHost  = maxPasswordsWaiting / 8
	maxPasswordsOfUser  = maxPasswordsOfHost / 4
	// maxCorrectPasswords bounds the remembered passwords. If there are more, all are checked again.
	maxCorrectPasswords = 32 << 10
)

// Passwords hashes and checks passwords. That takes much CPU time on purpose. So it uses only half of the
// CPUs, and one host gets at most half of these turns, but at least one. Of those, one user gets one at a time.
// Password guesses from one host then do not stop other hosts from logging in, and those for one user no other users.
//
// It remembers checked passwords, so that programs that log in often cost little. It stores no password, only an HMAC
// with a key of this process. The HMAC includes the bcrypt hash, so it is different after a password change.
type Passwords struct {
	cost    int
	timeout time.Duration
	permits chan struct{} // capacity: hashes in parallel
	key     [sha256.Size]byte
	delay   *failureDelay

	mu      sync.Mutex // guards all below
	correct map[[sha256.Size]byte]struct{}
	waiting int // in all queues, including those that have a turn
	queues  map[passwordCaller]*passwordQueue
}

// passwordCaller is a host, or a user who logs in from there.
type passwordCaller struct{ host, user string }

type passwordQueue struct {
	waiting int
	permits chan struct{} // capacity: hashes in parallel
}

func newPasswords(cost int, timeout time.Duration) *Passwords {
	p := &Passwords{
		cost:    cost,
		timeout: timeout,
		permits: make(chan struct{}, max(1, runtime.GOMAXPROCS(0)/2)),
		delay:   newFailureDelay(),
		correct: map[[sha256.Size]byte]struct{}{},
		queues:  map[passwordCaller]*passwordQueue{},
	}
	rand.Read(p.key[:]) // never fails
	return p
}

// Compare fails with auth.ErrWrongPassword unless hash is that of the password. Unlike Check, it does not hide whether a user
// exists, so it is only for requests of administrators.
func (p *Passwords) Compare(ctx context.Context, hash []byte, password string) error {
	return p.withPermit(ctx, "", func() (time.Duration, error) {
		if bcrypt.CompareHashAndPassword(hash, []byte(password)) != nil {
			return 0, auth.ErrWrongPassword
		}
		return 0, nil
	})
}

func (p *Passwords) Hash(ctx context.Context, password string) (hash []byte, err error) {
	err = p.withPermit(ctx, "", func() (time.Duration, error) {
		hash, err = bcrypt.GenerateFromPassword([]byte(password), p.cost)
		return 0, err
	})
	return hash, err
}

// Check returns nil if the password is correct for the user. It fails with auth.ErrWrongPassword, or as
// auth.Table.PasswordHash does. A failure takes the same time whether the user exists or not.
func (p *Passwords) Check(ctx context.Context, table *auth.Table, user, password string) error {
	hash, refusal := table.PasswordHash(user)
	if errors.Is(refusal, auth.ErrNotEnabled) {
		return refusal
	}
	if refusal == nil {
		refusal = auth.ErrWrongPassword
	}
	hasHash := len(hash) > 0
	if !hasHash {
		hash = dummyHash
	}
	m := hmac.New(sha256.New, p.key[:])
	m.Write(hash) // it has a fixed length
	m.Write([]byte(password))
	sum := [sha256.Size]byte(m.Sum(nil))
	if p.remembers(sum) {
		return nil
	}
	return p.withPermit(ctx, user, func() (time.Duration, error) {
		if p.remembers(sum) { // another request may have checked the same password meanwhile
			return 0, nil
		}
		began := time.Now()
		if bcrypt.CompareHashAndPassword(hash, []byte(password)) != nil || !hasHash {
			total := min(p.delay.after(time.Since(began), table, began), p.timeout/2)
			return total - time.Since(began), refusal
		}
		p.mu.Lock()
		defer p.mu.Unlock()
		if len(p.correct) >= maxCorrectPasswords {
			clear(p.correct)
		}
		p.correct[sum] = struct{}{}
		return 0, nil
	})
}

func (p *Passwords) remembers(sum [sha256.Size]byte) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	_, ok := p.correct[sum]
	return ok
}

// withPermit waits until the user's queue, the host's and this member's have a free turn, and then calls f. user is who tries
// to log in, or "". For the pause that f returns, it keeps only the user's turn, so that the pause delays nobody else.
func (p *Passwords) withPermit(ctx context.Context, user string, f func() (pause time.Duration, err error)) error {
	ctx, cancel := context.WithTimeoutCause(ctx, p.timeout, raftnode.ErrTimeout)
	defer cancel()
	host := hostOf(ctx)
	ofHost, leave, err := p.enter(passwordCaller{host, ""}, maxPasswordsOfHost, max(1, cap(p.permits)/2))
	if err != nil {
		return err
	}
	defer leave()
	var own []chan struct{}
	if user != "" {
		ofUser, leave, err := p.enter(passwordCaller{host, user}, maxPasswordsOfUser, 1)
		if err != nil {
			return err
		}
		defer leave()
		own = append(own, ofUser)
	}
	return withTurns(ctx, own, func() error {
		var pause time.Duration
		err := withTurns(ctx, []chan struct{}{ofHost, p.permits}, func() (err error) {
			pause, err = f()
			return err
		})
		retry.Sleep(ctx, pause)
		return err
	})
}

// withTurns calls f while it has a turn in each of the lines.
func withTurns(ctx context.Context, lines []chan struct{}, f func() error) error {
	for _, permits := range lines {
		select {
		case permits <- struct{}{}:
			defer func() { <-permits }()
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	return f()
}

// enter joins a queue until leave. most is the length of the queue, and parallel how many of it may have a turn.
func (p *Passwords) enter(who passwordCaller, most, parallel int) (permits chan struct{}, leave func(), err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	line := cmp.Or(p.queues[who], &passwordQueue{permits: make(chan struct{}, parallel)})
	if p.waiting >= maxPasswordsWaiting || line.waiting >= most {
		return nil, nil, raftnode.ErrTooManyRequests
	}
	p.queues[who] = line
	p.waiting++
	line.waiting++
	return line.permits, func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.waiting--
		if line.waiting--; line.waiting == 0 {
			delete(p.queues, who)
		}
	}, nil
}
