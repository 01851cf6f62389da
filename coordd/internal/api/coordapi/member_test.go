package coordapi_test

import (
	"net"
	"testing"

	"github.com/coordd/coordd/coordd/internal/api/apitest"
	"github.com/coordd/coordd/coordd/internal/api/coordapi"
	"github.com/coordd/coordd/coordd/internal/api/etcdapi"
	"github.com/coordd/coordd/coordd/internal/api/rpc"
	"github.com/coordd/coordd/coordd/internal/membertest"
	_ "github.com/coordd/coordd/recipes/coordtest" // lets the clock of a bubble move while a client watches
)

func init() {
	coordapi.StartMember = func(t testing.TB, others []uint64, change func(*rpc.Config)) (*rpc.Server, *etcdapi.Services, func(net.Listener)) {
		m := membertest.StartFast(t, apitest.Self(), others, change)
		return m.Server, m.Etcd, m.ServeOn
	}
}
