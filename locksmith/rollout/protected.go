package rollout

import (
	"context"
	"fmt"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/coordd/coordd/locksmith/setting"
	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/recipes"
)

// servesOnlyRoot reports whether a store without users is a cluster that serves only the holders of its secret.
func (s *Store) servesOnlyRoot(ctx context.Context) (bool, error) {
	conn := s.client.ActiveConnection()
	if conn == nil || setting.HasPlain(s.client.Endpoints()) {
		return false, nil
	}
	view, err := recipes.Hedge(ctx, s.client, func(ctx context.Context) (*coordv1.ObserveMembersResponse, error) {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		stream, err := coordv1.NewMembersClient(conn).Observe(ctx, &coordv1.ObserveMembersRequest{}, grpc.WaitForReady(true))
		if err != nil {
			return nil, err
		}
		return stream.Recv()
	})
	if status.Code(err) == codes.Unimplemented {
		return false, nil
	} else if err != nil {
		return false, fmt.Errorf("ask whether the store has a secret: %w", err)
	}
	return view.RefusesStrangers(), nil
}
