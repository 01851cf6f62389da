package credentials

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"

	"github.com/coordd/coordd/proto/storeerr"
	"github.com/coordd/coordd/recipes/retry"
)

// login is the content of the files user and password.
type login struct {
	user      string
	passwords []string // see parsePasswords
}

func (l *login) equal(other *login) bool {
	return l.user == other.user && slices.Equal(l.passwords, other.passwords)
}

func readLogin(dir string) (*login, error) {
	user, err := readFile(dir, UserFile, parseLine)
	if err != nil {
		return nil, err
	}
	passwords, err := readFile(dir, PasswordFile, parsePasswords)
	if err != nil {
		return nil, err
	}
	return &login{user, passwords}, nil
}

const (
	// passwordGrace is how long a client waits for a new password. The cluster refuses the old one as soon as it is
	// renewed, and the new one always reaches the folder later.
	passwordGrace = 30 * time.Second
	// loginInterval is the least time between two logins with a refused password. Each costs a member a password hash.
	loginInterval = time.Second
	// rereadInterval is how often a waiting call looks for the new password.
	rereadInterval = 200 * time.Millisecond
)

// logins is what all calls of a client know about its logins. The grace period belongs here and not to a call: a caller that
// repeats short calls would otherwise wait forever for the password of a deleted user.
type logins struct {
	dir string

	mu        sync.Mutex
	current   *login // the last good content of the files
	successes int
	refusal   *refusal // nil before the first success, and after each one
}

// refusal is a series of refused logins.
type refusal struct {
	since   time.Time
	login   *login // the last one that was refused
	lastTry time.Time
}

// renewLogins returns an interceptor that gives logins with the folder's password the one that is there now.
func (f *Folder) renewLogins() grpc.UnaryClientInterceptor {
	l := &logins{dir: f.Dir, current: &login{f.User, []string{f.Password}}}
	return func(ctx context.Context, method string, request, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
		if given, ok := request.(*pb.AuthenticateRequest); !ok || given.Name != f.User || given.Password != f.Password {
			return invoke(ctx, method, request, reply, conn, opts...)
		}
		return l.logIn(ctx, func(request *pb.AuthenticateRequest) error { return invoke(ctx, method, request, reply, conn, opts...) })
	}
}

// logIn tries until the store accepts the folder's password, or the grace period is over. If ctx ends first, the error
// matches both that of ctx and the refusal, which package storeerr does not count as permanent.
func (l *logins) logIn(ctx context.Context, send func(*pb.AuthenticateRequest) error) error {
	for hasWaited := false; ; hasWaited = true {
		err := l.try(send)
		if storeerr.Is(err, rpctypes.ErrAuthFailed) && l.mayWait() {
			if !retry.Sleep(ctx, rereadInterval) {
				return l.interrupted(ctx)
			}
			continue
		}

		if err != nil && hasWaited && ctx.Err() != nil {
			return l.interrupted(ctx)
		}
		return err
	}
}

func (l *logins) interrupted(ctx context.Context) error {
	return fmt.Errorf("%w while waiting for a new password in %s: %w", ctx.Err(), l.dir, rpctypes.ErrAuthFailed)
}

// try logs in with the present content of the files, unless the store has just refused that.
func (l *logins) try(send func(*pb.AuthenticateRequest) error) (err error) {
	current, successes, isDue := l.begin()
	if !isDue {
		return rpctypes.ErrGRPCAuthFailed
	}

	for _, password := range current.passwords {
		err = send(&pb.AuthenticateRequest{Name: current.user, Password: password})
		if !storeerr.Is(err, rpctypes.ErrAuthFailed) {
			break
		}
	}
	l.record(current, successes, err)
	return err
}

// begin reads the files, and reports whether their content may be sent now.
func (l *logins) begin() (current *login, successes int, isDue bool) {
	l.mu.Lock()
	defer l.mu.Unlock()

	if read, err := readLogin(l.dir); err == nil { // otherwise somebody is replacing a file
		l.current = read
	}
	if r := l.refusal; r != nil && r.login.equal(l.current) {
		if time.Since(r.lastTry) < loginInterval {
			return l.current, l.successes, false
		}
		r.lastTry = time.Now()
	}
	return l.current, l.successes, true
}

// record notes the answer to a login. successes is their number when that login began.
func (l *logins) record(sent *login, successes int, answer error) {
	l.mu.Lock()
	defer l.mu.Unlock()

	switch {
	case answer == nil:
		l.successes++
		l.refusal = nil
	case !storeerr.Is(answer, rpctypes.ErrAuthFailed), l.successes == 0:
	case l.successes != successes: // another call has got in meanwhile, so this refusal is out of date
	case l.refusal == nil:
		l.refusal = &refusal{since: time.Now(), login: sent, lastTry: time.Now()}
	default:
		l.refusal.login, l.refusal.lastTry = sent, time.Now()
	}
}

// mayWait reports whether a refused login may wait for a new password. The first login of a client may not.
func (l *logins) mayWait() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.successes > 0 && (l.refusal == nil || time.Since(l.refusal.since) < passwordGrace)
}
