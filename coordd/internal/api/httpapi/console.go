package httpapi

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"net/http"
	"time"

	"github.com/grpc-ecosystem/grpc-gateway/v2/runtime"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/coordd/coordd/coordd/internal/api/console"
	"github.com/coordd/coordd/coordd/internal/api/routes"
)

// fieldBytes bounds the body of a request to read a field of the console.
const fieldBytes = 16 << 10

// serveConsole serves the console's page, and the routes that only the page uses. They need no permission.
func serveConsole(mux *routes.Mux, cfg Config, limits jsonLimits) {
	mux.Handle("GET "+console.Path, console.New())
	mux.Handle("GET "+console.Path+"status", markTLS(http.HandlerFunc((&healthHandler{Config: cfg}).consoleStatus)))
	mux.Handle("POST "+console.Path+"parse", limits.bound(boundBody(http.HandlerFunc(parseField), fieldBytes, fieldBytes)))
	mux.Handle("POST "+console.Path+"sign-out", limits.bound(boundBody(withCaller(signOut(cfg), cfg.LongCall), fieldBytes, fieldBytes)))
	mux.HandleFunc("/{$}", console.RedirectBrowsers)
}

func signOut(cfg Config) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if err := cfg.LogOut(r.Context()); err != nil {
			writeStatus(w, runtime.HTTPStatusFromCode(status.Code(err)), err)
			return
		}
		writeJSON(w, http.StatusOK, "application/json", struct{}{})
	}
}

type consoleMember struct {
	Name       string   `json:"name"`
	ClientURLs []string `json:"client_urls,omitempty"`
	Learner    bool     `json:"learner"`
	Answered   bool     `json:"answered"`
	Asked      bool     `json:"asked"` // it is this member
}

// consoleStatus answers 503 if this member reaches no majority. Nobody can sign in then, so it lists the members for everybody.
// Otherwise it has only a digest of them, by which the page knows when to ask for the list as its user.
func (h *healthHandler) consoleStatus(w http.ResponseWriter, r *http.Request) {
	var answer struct {
		Membership string          `json:"membership"`
		Members    []consoleMember `json:"members,omitempty"`

		// AuthDisabled tells the page that its login no longer counts. Any call without a user reveals as much.
		AuthDisabled bool `json:"auth_disabled,omitempty"`
	}
	code := http.StatusOK
	if err := h.readEverywhere(r.Context(), h.MaxLag); err != nil {
		if r.Context().Err() != nil {
			return // a client that hangs up must not get the list
		}
		code = http.StatusServiceUnavailable
		answer.Members = h.consoleMembers(r.Context())
	}
	answer.AuthDisabled = code == http.StatusOK && !h.Store.Auth().Enabled()

	digest := sha256.New()
	for _, m := range h.Store.Members() {
		fmt.Fprintln(digest, m.GetId(), m.GetName(), m.GetClientUrls())
	}
	answer.Membership = fmt.Sprintf("%.8x", digest.Sum(nil))
	w.Header().Set("Cache-Control", "no-store")
	writeJSON(w, code, "application/json", answer)
}

// consoleMembers returns no members on a proxy, whose clients are to stay with it.
func (h *healthHandler) consoleMembers(ctx context.Context) (all []consoleMember) {
	if h.ProxyURL != "" {
		return nil
	}
	for _, m := range h.AdvertiseView(ctx, h.Members()).GetMembers() {
		all = append(all, consoleMember{
			Name: m.GetName(), ClientURLs: m.GetClientUrls(), Learner: m.GetIsLearner(), Answered: m.GetAnswered(), Asked: m.GetId() == h.MemberID,
		})
	}
	return all
}

func parseField(w http.ResponseWriter, r *http.Request) {
	var field console.Field
	if err := json.NewDecoder(r.Body).Decode(&field); err != nil {
		writeStatus(w, http.StatusBadRequest, status.Error(codes.InvalidArgument, "give an object with the texts kind, text and zone"))
		return
	}
	reading, err := console.Parse(field, time.Now())
	if err != nil {
		writeStatus(w, http.StatusBadRequest, status.Error(codes.InvalidArgument, err.Error()))
		return
	}
	writeJSON(w, http.StatusOK, "application/json", reading)
}
