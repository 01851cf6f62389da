package coordapi

import (
	"context"

	"github.com/coordd/coordd/kvcore/auth"
	"github.com/coordd/coordd/proto/coordv1"
)

// GetLogin takes the hash and the login from one table. So an old password never gets the login of a new one.
func (s *server) GetLogin(ctx context.Context, r *coordv1.GetLoginRequest) (*coordv1.GetLoginResponse, error) {
	users, err := s.Prepare(ctx, r, false)
	if err != nil {
		return nil, err
	}
	login, exists := users.Login(r.GetUser())
	if !exists {
		return nil, auth.ErrUserNotFound
	}
	if err := s.Passwords.Compare(ctx, users.StoredHash(r.GetUser()), r.GetPassword()); err != nil {
		return nil, err
	}
	return &coordv1.GetLoginResponse{Login: login}, nil
}
