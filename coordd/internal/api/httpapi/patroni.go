package httpapi

import (
	"bytes"
	"encoding/json"
	"net/http"
	"net/url"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
)

// adaptToPatroni rewrites the gateway's errors for Patroni, which demotes its primary after one that it does not understand.
// The releases in distributions were written for etcd 3.5 and earlier. A refused request stays without effect, and its answer
// reveals nothing, so anybody may claim to be Patroni.
//
// Other clients keep the errors of the present etcd: some take a field named error for the error of a stream.
func adaptToPatroni(gateway http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !strings.HasPrefix(r.UserAgent(), "Patroni/") {
			gateway.ServeHTTP(w, r)
			return
		}
		held := &heldError{ResponseWriter: w}
		gateway.ServeHTTP(held, r)
		if held.status != 0 {
			status, answer := answerPatroni(r, held.status, held.parse())
			writeJSON(w, status, "application/json", answer)
		}
	})
}

// answerPatroni returns the HTTP status and the body that Patroni gets for an error.
func answerPatroni(r *http.Request, status int, e gatewayError) (int, any) {
	needsLogin := e.Code == codes.Unauthenticated || e.Message == rpctypes.ErrUserEmpty.Error()
	switch {
	case r.URL.Path == "/v3/cluster/member/list" && needsLogin:
		// Patroni needs a member list before it logs in, at its start and after an outage. It gets the URL that it has called,
		// and asks again later.
		called := url.URL{Scheme: "http", Host: r.Host}
		if r.TLS != nil {
			called.Scheme = "https"
		}
		return http.StatusOK, &pb.MemberListResponse{Members: []*pb.Member{{ClientURLs: []string{called.String()}}}}
	case r.URL.Path == "/v3/lease/keepalive" && needsLogin:
		// Patroni does not log in for a renewal. After an answer without a TTL, it logs in and moves its keys to a new lease.
		status = http.StatusOK
	}
	return status, map[string]any{"error": e.Message, "code": e.Code, "message": e.Message}
}

type gatewayError struct {
	Code    codes.Code `json:"code"`
	Message string     `json:"message"`
}

// heldError is a ResponseWriter that keeps an answer with an error status, and passes all others on.
type heldError struct {
	http.ResponseWriter
	status int // 0 unless the answer is an error
	body   bytes.Buffer
}

func (h *heldError) WriteHeader(status int) {
	if status >= http.StatusBadRequest {
		h.status = status
		return
	}
	h.ResponseWriter.WriteHeader(status)
}

func (h *heldError) Write(p []byte) (int, error) {
	if h.status != 0 {
		return h.body.Write(p)
	}
	return h.ResponseWriter.Write(p)
}

// FlushError is for [http.ResponseController].
func (h *heldError) FlushError() error {
	if h.status != 0 {
		return nil
	}
	return http.NewResponseController(h.ResponseWriter).Flush()
}

// Unwrap is for [http.ResponseController].
func (h *heldError) Unwrap() http.ResponseWriter { return h.ResponseWriter }

// parse returns the error of a unary call or of a stream.
func (h *heldError) parse() gatewayError {
	var body struct {
		gatewayError
		OfStream gatewayError `json:"error"`
	}
	if err := json.Unmarshal(h.body.Bytes(), &body); err != nil {
		return gatewayError{Code: codes.Unknown, Message: h.body.String()}
	}
	if body.OfStream != (gatewayError{}) {
		return body.OfStream
	}
	return body.gatewayError
}
