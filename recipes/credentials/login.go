package credentials

import (
	"context"
	"sync/atomic"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"

	"github.com/coordd/coordd/proto/storeerr"
)

// login is the content of the files user and password.
type login struct {
	user      string
	passwords []string // see parsePasswords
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

// renewLogins returns an interceptor that gives logins with the folder's password the one that is there now.
func (f *Folder) renewLogins() grpc.UnaryClientInterceptor {
	var last atomic.Pointer[login]
	last.Store(&login{f.User, []string{f.Password}})
	return func(ctx context.Context, method string, request, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) (err error) {
		if given, ok := request.(*pb.AuthenticateRequest); !ok || given.Name != f.User || given.Password != f.Password {
			return invoke(ctx, method, request, reply, conn, opts...)
		}
		if read, err := readLogin(f.Dir); err == nil { // Otherwise somebody is replacing a file.
			last.Store(read)
		}
		current := last.Load()
		for _, password := range current.passwords {
			err = invoke(ctx, method, &pb.AuthenticateRequest{Name: current.user, Password: password}, reply, conn, opts...)
			if !storeerr.Is(err, rpctypes.ErrAuthFailed) {
				break
			}
		}
		return err
	}
}
