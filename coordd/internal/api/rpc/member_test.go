package rpc_test

import (
	"net"
	"net/http"
	"testing"

	"github.com/coordd/coordd/coordd/internal/api/apitest"
	"github.com/coordd/coordd/coordd/internal/api/httpapi"
	"github.com/coordd/coordd/coordd/internal/api/rpc"
	"github.com/coordd/coordd/coordd/internal/membertest"
	_ "github.com/coordd/coordd/recipes/coordtest" // lets the clock of a bubble move while a client watches
)

func init() {
	rpc.NewGateway = func(s *rpc.Server) http.Handler { return httpapi.NewHandler(httpapi.Config{Server: s}) }
	rpc.StartMember = func(t testing.TB, others []uint64, change func(*rpc.Config)) (*rpc.Server, func(net.Listener)) {
		m := membertest.StartFast(t, apitest.Self(), others, change)
		return m.Server, m.ServeOn
	}
}
