package recipes

import (
	"context"
	"strings"
	"sync"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/coordd/coordd/coordd/local"
	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/recipes/internal/keys"
)

// txnFault intercepts a client's transactions. send performs the request and fills in the reply.
type txnFault func(ctx context.Context, req *pb.TxnRequest, send func(context.Context) error) error

// faults lets one txnFault at a time act on a client's transactions.
type faults struct {
	mu    sync.Mutex
	fault txnFault
}

func (f *faults) set(fault txnFault) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.fault = fault
}

func (f *faults) option() grpc.DialOption {
	return grpc.WithChainUnaryInterceptor(func(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
		send := func(ctx context.Context) error { return invoke(ctx, method, req, reply, cc, opts...) }
		f.mu.Lock()
		fault := f.fault
		f.mu.Unlock()
		txn := transactionOf(req)
		if fault == nil || txn == nil {
			return send(ctx)
		}
		return fault(ctx, txn, send)
	})
}

// transactionOf returns the transaction in a request, or nil.
func transactionOf(req any) *pb.TxnRequest {
	switch req := req.(type) {
	case *pb.TxnRequest:
		return req
	case *coordv1.EnterRequest:
		return req.Txn
	case *coordv1.FallbackRequest:
		return req.Txn
	}
	return nil
}

func isEnqueue(req *pb.TxnRequest) bool {
	for _, op := range req.Success {
		if strings.Contains(string(op.GetRequestPut().GetKey()), keys.QueueDir) {
			return true
		}
	}
	return false
}

func isRemoval(req *pb.TxnRequest) bool {
	for _, op := range req.Success {
		if op.GetRequestDeleteRange() != nil {
			return true
		}
	}
	return false
}

// tcpProxy forwards connections to one address. While partitioned it holds back all data.
type tcpProxy struct {
	*local.Proxy
	scheme string // of its endpoint
}

func newProxy(t *testing.T, endpoint string) *tcpProxy {
	t.Helper()
	scheme, address, _ := strings.Cut(endpoint, "://")
	p, err := local.StartProxy(address)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(p.Close)
	return &tcpProxy{p, scheme}
}

func (p *tcpProxy) endpoint() string { return p.scheme + "://" + p.Address() }

// partition starts or ends holding back the data of both directions.
func (p *tcpProxy) partition(on bool) {
	if on {
		p.Hold(local.Requests | local.Replies)
		return
	}
	p.Heal()
}

// reset breaks every connection; new ones are accepted.
func (p *tcpProxy) reset() { p.Reset() }
