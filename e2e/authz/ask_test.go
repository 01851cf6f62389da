//go:build long

package authz

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"strconv"
	"strings"

	"github.com/coordd/coordd/e2e/internal/calls"
	"github.com/coordd/coordd/proto/coordv1"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/genproto/googleapis/api/annotations"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// ways returns the row's method and, for a gRPC method, its paths in the JSON gateway.
func (r row) ways() ([]string, error) {
	if isHTTP(r.method) {
		return []string{r.method}, nil
	}
	method, err := calls.Find(r.method)
	if err != nil {
		return nil, err
	}
	ways := []string{r.method}
	for _, path := range jsonPaths(method) {
		ways = append(ways, "POST "+path)
	}
	return ways, nil
}

func isHTTP(method string) bool { return strings.Contains(method, " ") }

// jsonPaths returns the gateway's paths of a method. For etcd's main services they are in the API's definition. For
// others they consist of the names of service and method.
func jsonPaths(m protoreflect.MethodDescriptor) (paths []string) {
	service, name := m.Parent(), strings.ToLower(string(m.Name()))
	switch pkg := string(service.ParentFile().Package()); pkg {
	case "etcdserverpb":
		rule, _ := proto.GetExtension(m.Options(), annotations.E_Http).(*annotations.HttpRule)
		for _, r := range append(rule.GetAdditionalBindings(), rule) {
			if path := r.GetPost(); path != "" {
				paths = append(paths, path)
			}
		}
		return paths
	case "v3lockpb", "v3electionpb":
		return []string{"/v3/" + strings.ToLower(string(service.Name())) + "/" + name}
	case "coord.v1":
		return []string{"/coord.v1/" + strings.ToLower(string(service.Name())) + "/" + name}
	}
	return nil
}

// fill replaces <x> and $x: see row.
func (r *fixture) fill(text string) string {
	text = os.Expand(text, func(name string) string {
		if name == "n" {
			return strconv.FormatInt(r.number.Add(1), 10)
		}
		return r.names[name]
	})
	var filled strings.Builder
	for {
		before, rest, ok := strings.Cut(text, "<")
		filled.WriteString(before)
		if !ok {
			return filled.String()
		}
		word, after, _ := strings.Cut(rest, ">")
		fmt.Fprintf(&filled, "%q", base64.StdEncoding.EncodeToString([]byte(strings.ReplaceAll(word, `\0`, "\x00"))))
		text = after
	}
}

// ask sends one request to a member.
func (r *fixture) ask(ctx context.Context, at *member, way, request string, as caller) reply {
	ctx, cancel := context.WithTimeout(ctx, waitTimeout)
	defer cancel()
	way, request = r.fill(way), r.fill(request)
	if isHTTP(way) {
		return r.askHTTP(ctx, at, way, request, as)
	}
	return r.askGRPC(ctx, at, way, request, as)
}

func (r *fixture) askGRPC(ctx context.Context, at *member, way, request string, as caller) reply {
	method, err := calls.Find(way)
	if err != nil {
		return failure(err)
	}
	message, err := calls.New(method.Input())
	if err == nil {
		err = protojson.Unmarshal([]byte(request), message)
	}
	if err != nil {
		return failure(err)
	}
	if token := r.tokens[as]; token != "" {
		ctx = metadata.AppendToOutgoingContext(ctx, rpctypes.TokenFieldNameGRPC, token)
	}
	response, err := calls.Invoke(ctx, at.conn, method, message, func(m proto.Message) bool {
		event, ok := m.(*coordv1.HoldEvent)
		return ok && (event.GetWaiting() != nil || event.GetEnded() != nil)
	})
	if w, ok := response.(*pb.WatchResponse); ok && err == nil && w.Canceled {
		return canceled(w.CancelReason)
	}
	if err != nil {
		return failure(err)
	}
	return reply{}
}

func failure(err error) reply {
	s := status.Convert(err)
	return reply{code: s.Code(), text: s.Message()}
}

// canceled returns the reply for a watch that was refused. The reason is the text of an error.
func canceled(reason string) reply {
	_, text, _ := strings.Cut(reason, " desc = ")
	if known, ok := errors.AsType[rpctypes.EtcdError](rpctypes.Error(errors.New(text))); ok {
		return reply{code: known.Code(), text: text}
	}
	return reply{code: codes.Unknown, text: reason}
}

func (r *fixture) askHTTP(ctx context.Context, at *member, way, request string, as caller) reply {
	method, path, _ := strings.Cut(way, " ")
	q, err := http.NewRequestWithContext(ctx, method, at.ClientURL+path, strings.NewReader(request))
	if err != nil {
		return failure(err)
	}
	q.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	if strings.HasPrefix(request, "{") {
		q.Header.Set("Content-Type", "application/json")
	}
	// These streams are left before their end, and the next request must not get a connection that is being closed.
	q.Close = strings.HasSuffix(path, "/watch") || strings.HasSuffix(path, "/keepalive")
	r.identify(q, as)
	response, err := r.web.Do(q)
	if err != nil {
		return failure(err)
	}
	defer response.Body.Close()
	if isGateway(path) {
		return readJSON(response.Body)
	}
	text, err := io.ReadAll(response.Body)
	if err != nil {
		return failure(err)
	}
	return reply{status: response.StatusCode, text: string(text[:min(len(text), 300)]), head: method == http.MethodHead}
}

// isGateway reports whether a path uses the tokens and errors of the JSON gateway.
func isGateway(path string) bool {
	if path == "/console/sign-out" {
		return true
	}
	return strings.HasPrefix(path, "/v3") || strings.HasPrefix(path, "/coord.v1/") || strings.HasPrefix(path, "/locksmith/")
}

// identify adds the caller's credentials in the form that the path expects.
func (r *fixture) identify(q *http.Request, as caller) {
	switch path := q.URL.Path; {
	case as == stranger:
	case isGateway(path):
		q.Header.Set("Authorization", r.tokens[as])
	case strings.HasSuffix(path, "/pre-reboot") || strings.HasSuffix(path, "/steady-state"):
		q.Header.Set("Authorization", "Bearer "+r.tokens[as])
		if as == root {
			q.Header.Set("Authorization", "Bearer "+fleetLockToken)
		}
	default:
		q.SetBasicAuth(r.users[as], r.passwords[as])
	}
	q.Header.Set("Fleet-Lock-Protocol", "true")
}

// gatewayMessage has the fields of the JSON gateway's answers that the test needs. In a stream, each message is in
// result, and the last one may have an object in error.
type gatewayMessage struct {
	Code    codes.Code
	Message string
	Error   json.RawMessage
	Result  struct {
		Canceled     bool
		CancelReason string `json:"cancel_reason"`
		Waiting      json.RawMessage
		Ended        json.RawMessage
	}
}

// readJSON reads the first message other than coord.v1.Waiting and Ended.
func readJSON(body io.Reader) reply {
	for d := json.NewDecoder(body); ; {
		var m gatewayMessage
		err := d.Decode(&m)
		if wrong, ok := errors.AsType[*json.UnmarshalTypeError](err); ok && wrong.Value == "array" {
			return reply{} // errors are never lists
		}
		if err != nil {
			return reply{code: codes.Unknown, text: err.Error()}
		}
		if len(m.Error) > 0 && m.Error[0] == '{' {
			if err := json.Unmarshal(m.Error, &m); err != nil {
				return reply{code: codes.Unknown, text: err.Error()}
			}
		}
		switch {
		case m.Result.Canceled:
			return canceled(m.Result.CancelReason)
		case m.Result.Waiting == nil && m.Result.Ended == nil:
			return reply{code: m.Code, text: m.Message}
		}
	}
}
