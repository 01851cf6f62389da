package httpapi

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"

	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/proto/v3electionpb"
	"github.com/coordd/coordd/proto/v3lockpb"
	"github.com/grpc-ecosystem/grpc-gateway/v2/runtime"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	gw "go.etcd.io/etcd/api/v3/etcdserverpb/gw"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
)

// bodyFactor is the maximum ratio between the sizes of a JSON body and of the request in it. Base64 needs a third
// more; escapes and names need the rest.
const bodyFactor = 2

// NewGateway returns the handler of /v3/: etcd's API as JSON over HTTP, with the same names and answers as etcd's
// own gateway. It serves /coord.v1/ in the same way. It sends the calls over conn to a member's gRPC server. It
// rejects bodies larger than twice maxRequestBytes or with more than maxParts objects. shareOf is as in [Config].
//
// Requests may use field names from the proto files or in camelCase, and 64-bit numbers as strings or numbers.
// Answers use the proto names and strings, and omit zero values. Bytes are base64. Streams are answered with one
// JSON object per line.
func NewGateway(conn grpc.ClientConnInterface, maxRequestBytes, maxParts int, shareOf func(context.Context) string) (http.Handler, error) {
	// It is called before each message is converted to JSON, and with nil at the start of a stream.
	reserve := func(_ context.Context, w http.ResponseWriter, m proto.Message) error {
		return Reserve(w, proto.Size(m))
	}
	mux := runtime.NewServeMux(runtime.WithForwardResponseOption(reserve), runtime.WithMarshalerOption(runtime.MIMEWildcard, &runtime.HTTPBodyMarshaler{
		Marshaler: &runtime.JSONPb{
			MarshalOptions:   protojson.MarshalOptions{UseProtoNames: true},
			UnmarshalOptions: protojson.UnmarshalOptions{DiscardUnknown: true},
		},
	}))
	ctx := context.Background() // registrations last as long as the mux
	err := errors.Join(
		gw.RegisterKVHandlerClient(ctx, mux, pb.NewKVClient(conn)),
		gw.RegisterWatchHandlerClient(ctx, mux, pb.NewWatchClient(conn)),
		gw.RegisterLeaseHandlerClient(ctx, mux, pb.NewLeaseClient(conn)),
		gw.RegisterClusterHandlerClient(ctx, mux, pb.NewClusterClient(conn)),
		gw.RegisterMaintenanceHandlerClient(ctx, mux, pb.NewMaintenanceClient(conn)),
		gw.RegisterAuthHandlerClient(ctx, mux, pb.NewAuthClient(conn)),
		routeServices(mux, "/v3/", v3lockpb.File_v3lockpb_v3lock_proto, conn),
		routeServices(mux, "/v3/", v3electionpb.File_v3electionpb_v3election_proto, conn),
		routeServices(mux, "/coord.v1/", coordv1.File_coordv1_coord_proto, conn),
		routeServices(mux, "/coord.v1/", coordv1.File_coordv1_view_proto, conn),
		routeServices(mux, "/coord.v1/", coordv1.File_coordv1_history_proto, conn),
	)
	if err != nil {
		return nil, fmt.Errorf("httpapi: gateway: %w", err)
	}
	return boundJSON(boundBody(mux, int64(bodyFactor*maxRequestBytes), maxParts), shareOf), nil
}

// routeServices serves the methods of a file's services at <base><service>/<method>, like etcd's generated gateway.
func routeServices(mux *runtime.ServeMux, base string, file protoreflect.FileDescriptor, conn grpc.ClientConnInterface) (err error) {
	for i := range file.Services().Len() {
		service := file.Services().Get(i)
		for j := range service.Methods().Len() {
			m := service.Methods().Get(j)
			path := base + strings.ToLower(string(service.Name()+"/"+m.Name()))
			err = errors.Join(err, route(mux, path, m, conn))
		}
	}
	return err
}

func route(mux *runtime.ServeMux, path string, m protoreflect.MethodDescriptor, conn grpc.ClientConnInterface) error {
	name := fmt.Sprintf("/%s/%s", m.Parent().FullName(), m.Name())
	input, err := protoregistry.GlobalTypes.FindMessageByName(m.Input().FullName())
	if err != nil {
		return err
	}
	output, err := protoregistry.GlobalTypes.FindMessageByName(m.Output().FullName())
	if err != nil {
		return err
	}
	serve := func(ctx context.Context, in, out runtime.Marshaler, w http.ResponseWriter, r *http.Request) error {
		request := input.New().Interface()
		if err := decode(in, r, request); err != nil {
			return err
		}
		var md runtime.ServerMetadata
		if !m.IsStreamingServer() {
			response := output.New().Interface()
			if err := conn.Invoke(ctx, name, request, response, grpc.Header(&md.HeaderMD), grpc.Trailer(&md.TrailerMD)); err != nil {
				return err
			}
			runtime.ForwardResponseMessage(runtime.NewServerMetadataContext(ctx, md), mux, out, w, r, response, mux.GetForwardResponseOptions()...)
			return nil
		}
		stream, err := openStream(ctx, conn, name, request)
		if err != nil {
			return err
		}
		if md.HeaderMD, err = stream.Header(); err != nil {
			return err
		}
		runtime.ForwardResponseStream(runtime.NewServerMetadataContext(ctx, md), mux, out, w, r, func() (proto.Message, error) {
			response := output.New().Interface()
			return response, stream.RecvMsg(response)
		}, mux.GetForwardResponseOptions()...)
		return nil
	}
	return mux.HandlePath(http.MethodPost, path, func(w http.ResponseWriter, r *http.Request, _ map[string]string) {
		ctx, cancel := context.WithCancel(r.Context())
		defer cancel()
		in, out := runtime.MarshalerForRequest(mux, r)
		ctx, err := runtime.AnnotateContext(ctx, mux, r, name, runtime.WithHTTPPathPattern(path))
		if err == nil {
			err = serve(ctx, in, out, w, r)
		}
		if err != nil {
			runtime.HTTPError(r.Context(), mux, out, w, r, err)
		}
	})
}

func openStream(ctx context.Context, conn grpc.ClientConnInterface, method string, request proto.Message) (grpc.ClientStream, error) {
	stream, err := conn.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true}, method)
	if err != nil {
		return nil, err
	}
	return stream, errors.Join(stream.SendMsg(request), stream.CloseSend())
}

// decode reads the request from the body. An empty body is an empty request.
func decode(in runtime.Marshaler, r *http.Request, request proto.Message) error {
	if err := in.NewDecoder(r.Body).Decode(request); err != nil && !errors.Is(err, io.EOF) {
		return status.Errorf(codes.InvalidArgument, "%v", err)
	}
	// net/http notices a client's disconnection only after the body is read.
	_, err := io.Copy(io.Discard, r.Body)
	return err
}
