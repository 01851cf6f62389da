package rpc_test

import (
	"net"
	"net/http"
	"testing"
	"time"

	"github.com/coordd/coordd/coordd/internal/api/httpapi"
	"github.com/coordd/coordd/coordd/internal/api/rpc"
	"github.com/coordd/coordd/coordd/internal/membertest"
	"github.com/coordd/coordd/proto/coordpb"
)

func init() {
	rpc.NewGateway = func(s *rpc.Server) http.Handler { return httpapi.NewHandler(httpapi.Config{Server: s}) }
	rpc.StartMember = func(t testing.TB, self *coordpb.Member, others []uint64, change func(*rpc.Config), l net.Listener) *rpc.Server {
		m := membertest.Start(t, membertest.Config{Self: self, Others: others, Tick: 10 * time.Millisecond, Change: change})
		m.ServeOn(l)
		return m.Server
	}
}
