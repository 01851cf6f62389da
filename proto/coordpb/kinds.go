package coordpb

import (
	"reflect"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/proto/coordv1"
)

// requests has the type of request that each kind of command carries.
var requests = map[Kind]func() proto.Message{
	Kind_KIND_PUT:                         empty[pb.PutRequest],
	Kind_KIND_DELETE_RANGE:                empty[pb.DeleteRangeRequest],
	Kind_KIND_TXN:                         empty[pb.TxnRequest],
	Kind_KIND_COMPACTION:                  empty[pb.CompactionRequest],
	Kind_KIND_LEASE_GRANT:                 empty[pb.LeaseGrantRequest],
	Kind_KIND_LEASE_REVOKE:                empty[pb.LeaseRevokeRequest],
	Kind_KIND_LEASE_EXPIRE:                empty[LeaseExpireRequest],
	Kind_KIND_LEASE_CHECKPOINT:            empty[LeaseCheckpointRequest],
	Kind_KIND_ALARM:                       empty[pb.AlarmRequest],
	Kind_KIND_USER_REQUEST:                empty[UserRequest],
	Kind_KIND_EPOCH_RAISE:                 empty[EpochRaiseRequest],
	Kind_KIND_KEEP:                        empty[coordv1.KeepRequest],
	Kind_KIND_LIMIT:                       empty[LimitRequest],
	Kind_KIND_RESERVE:                     empty[ReserveRequest],
	Kind_KIND_RETENTION:                   empty[coordv1.SetRetentionRequest],
	Kind_KIND_MEMBER_PUBLISH:              empty[MemberPublishRequest],
	Kind_KIND_MEMBER_UPDATE:               empty[pb.MemberUpdateRequest],
	Kind_KIND_MEMBER_ADD:                  empty[MemberAddRequest],
	Kind_KIND_MEMBER_REMOVE:               empty[pb.MemberRemoveRequest],
	Kind_KIND_MEMBER_PROMOTE:              empty[pb.MemberPromoteRequest],
	Kind_KIND_AUTH_ENABLE:                 empty[pb.AuthEnableRequest],
	Kind_KIND_AUTH_DISABLE:                empty[pb.AuthDisableRequest],
	Kind_KIND_AUTH_USER_ADD:               empty[pb.AuthUserAddRequest],
	Kind_KIND_AUTH_USER_DELETE:            empty[pb.AuthUserDeleteRequest],
	Kind_KIND_AUTH_USER_CHANGE_PASSWORD:   empty[pb.AuthUserChangePasswordRequest],
	Kind_KIND_AUTH_USER_GRANT_ROLE:        empty[pb.AuthUserGrantRoleRequest],
	Kind_KIND_AUTH_USER_REVOKE_ROLE:       empty[pb.AuthUserRevokeRoleRequest],
	Kind_KIND_AUTH_ROLE_ADD:               empty[pb.AuthRoleAddRequest],
	Kind_KIND_AUTH_ROLE_DELETE:            empty[pb.AuthRoleDeleteRequest],
	Kind_KIND_AUTH_ROLE_GRANT_PERMISSION:  empty[pb.AuthRoleGrantPermissionRequest],
	Kind_KIND_AUTH_ROLE_REVOKE_PERMISSION: empty[pb.AuthRoleRevokePermissionRequest],
	Kind_KIND_AUTH_TOKEN_ASSIGN:           empty[TokenAssignRequest],
}

func empty[T any]() proto.Message { return any(new(T)).(proto.Message) }

// kinds is the inverse of requests.
var kinds = func() map[reflect.Type]Kind {
	kinds := map[reflect.Type]Kind{reflect.TypeFor[*Decoded](): Kind_KIND_USER_REQUEST}
	for kind, newRequest := range requests {
		kinds[reflect.TypeOf(newRequest())] = kind
	}
	return kinds
}()

// kindOf returns Kind_KIND_UNSPECIFIED if no command carries such a request.
func kindOf(req proto.Message) Kind { return kinds[reflect.TypeOf(req)] }
