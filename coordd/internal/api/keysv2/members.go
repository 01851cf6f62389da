package keysv2

import (
	"cmp"
	"context"
	"encoding/json"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
)

// member is the JSON form of a member.
type member struct {
	ID         string   `json:"id"`
	Name       string   `json:"name"`
	PeerURLs   []string `json:"peerURLs"`
	ClientURLs []string `json:"clientURLs"`
}

// members returns the members if the caller may list them.
func (h *Handler) members(ctx context.Context) ([]member, error) {
	found, err := h.cluster.MemberList(ctx, &pb.MemberListRequest{})
	var list []member
	for _, m := range found.GetMembers() {
		list = append(list, member{hex(m.ID), m.Name, append([]string{}, m.PeerURLs...), append([]string{}, m.ClientURLs...)})
	}
	slices.SortFunc(list, func(a, b member) int { return cmp.Compare(a.ID, b.ID) })
	return list, err
}

func hex(id uint64) string { return strconv.FormatUint(id, 16) }

// memberOf returns the member that a request names: an id, "leader", or nothing.
func memberOf(r *http.Request) string {
	return strings.TrimPrefix(strings.TrimPrefix(r.URL.Path, "/v2/members"), "/")
}

func (h *Handler) serveMembers(w http.ResponseWriter, r *http.Request) {
	methods := []string{http.MethodGet, http.MethodPut, http.MethodDelete}
	if memberOf(r) == "" {
		methods = []string{http.MethodGet, http.MethodPost}
	}
	if allow(w, r, methods...) {
		h.plain(&pb.MemberAddRequest{}, h.answerMembers)(w, r)
	}
}

func (h *Handler) answerMembers(ctx context.Context, r *http.Request) (int, any, error) {
	if r.Method == http.MethodGet {
		return h.getMembers(ctx, memberOf(r))
	}
	id, err := strconv.ParseUint(memberOf(r), 16, 64)
	if err != nil && r.Method != http.MethodPost {
		return 0, nil, rpctypes.ErrGRPCMemberNotFound
	}
	if r.Method == http.MethodDelete {
		_, err := h.cluster.MemberRemove(ctx, &pb.MemberRemoveRequest{ID: id})
		return http.StatusNoContent, nil, err
	}
	urls, err := peerURLs(r)
	if err != nil {
		return 0, nil, err
	}
	if r.Method == http.MethodPut {
		_, err := h.cluster.MemberUpdate(ctx, &pb.MemberUpdateRequest{ID: id, PeerURLs: urls})
		return http.StatusNoContent, nil, err
	}
	added, err := h.cluster.MemberAdd(ctx, &pb.MemberAddRequest{PeerURLs: urls})
	m := added.GetMember()
	return http.StatusCreated, member{ID: hex(m.GetID()), PeerURLs: m.GetPeerURLs(), ClientURLs: []string{}}, err
}

func (h *Handler) getMembers(ctx context.Context, id string) (int, any, error) {
	list, err := h.members(ctx)
	leader := h.cfg.Node.Status().Leader
	switch {
	case err != nil:
		return 0, nil, err
	case id == "":
		return http.StatusOK, map[string]any{"members": list}, nil
	case id == "leader" && leader == 0:
		return 0, nil, httpError{http.StatusServiceUnavailable, "During election"}
	}
	for _, m := range list {
		if id == "leader" && m.ID == hex(leader) {
			return http.StatusOK, m, nil
		}
	}
	return 0, nil, httpError{http.StatusNotFound, "Not found"}
}

func peerURLs(r *http.Request) ([]string, error) {
	if t := r.Header.Get("Content-Type"); t != "application/json" {
		return nil, httpError{http.StatusUnsupportedMediaType, "Bad Content-Type " + t + ", accept application/json"}
	}
	var in struct {
		PeerURLs []string `json:"peerURLs"`
	}
	if err := json.NewDecoder(r.Body).Decode(&in); err != nil {
		return nil, httpError{http.StatusBadRequest, err.Error()}
	}
	if len(in.PeerURLs) == 0 {
		return nil, httpError{http.StatusBadRequest, "no valid URLs given"}
	}
	for _, text := range in.PeerURLs {
		if u, err := url.Parse(text); err != nil || !slices.Contains([]string{"http", "https", "unix", "unixs"}, u.Scheme) {
			return nil, httpError{http.StatusBadRequest, "URL scheme must be http, https, unix, or unixs: " + text}
		}
	}
	return in.PeerURLs, nil
}

// machines lists the client URLs of the members.
func (h *Handler) machines(ctx context.Context, _ *http.Request) (int, any, error) {
	list, err := h.members(ctx)
	var urls []string
	for _, m := range list {
		urls = append(urls, m.ClientURLs...)
	}
	slices.Sort(urls)
	return http.StatusOK, strings.Join(urls, ", "), err
}
