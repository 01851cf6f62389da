package coordd

import (
	"encoding/json"
	"net/http"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/coordd/coordd/coordd/internal/cluster/member"
	"github.com/coordd/coordd/coordd/secret"
	"github.com/coordd/coordd/proto/coordv1"
)

func TestDuringTheMoveCallersAreToldTheirOwnScheme(t *testing.T) {
	t.Parallel()
	cfg, observing := machine(t, "a"), machine(t, "o")
	cfg.SecretFile, cfg.AllowPlain = secretFile(t, secret.New()), true
	observing.SecretFile, observing.AllowPlain, observing.Observe = cfg.SecretFile, true, cfg.ListenPeerURLs
	first, _ := serveUntilCleanup(t, cfg)
	observer, _ := serveUntilCleanup(t, observing)
	askAll := func() {
		for _, scheme := range []string{"http", "https"} {
			urlOf := func(s *Server) string { return strings.Replace(s.ClientURLs()[0], "http", scheme, 1) }
			for _, asked := range []*Server{first, observer} {
				wantURLsOverGRPC(t, cfg.SecretFile, urlOf(asked), urlOf(first), urlOf(observer))
				wantURLOverHTTP(t, cfg.SecretFile, urlOf(asked), urlOf(first))
			}
		}
	}
	askAll()
	_, err := connectTo(t, first).MemberUpdate(t.Context(), first.replica.MemberID, member.AllWithTLS(cfg.ListenPeerURLs))
	check(t, err)
	soon(t, "the switch", func() bool { return first.replica.Secret().GetSwitched() && observer.replica.Secret().GetSwitched() })
	askAll()
}

func wantURLsOverGRPC(t *testing.T, secretFile, asked, ofMember, ofObserver string) {
	t.Helper()
	client, err := clientv3.New(clientv3.Config{Endpoints: []string{asked}, TLS: libraryConfig(t, secretFile), Logger: zap.NewNop()})
	check(t, err)
	defer client.Close()
	stream, err := coordv1.NewMembersClient(client.ActiveConnection()).Observe(t.Context(), &coordv1.ObserveMembersRequest{})
	check(t, err)
	var view *coordv1.ObserveMembersResponse
	soon(t, "the observer is listed", func() bool {
		view, err = stream.Recv()
		check(t, err)
		return len(view.GetObservers()) > 0
	})
	if m, o := view.GetMembers()[0].GetClientUrls(), view.GetObservers()[0].GetClientUrls(); m[0] != ofMember || o[0] != ofObserver {
		t.Errorf("%s shows %s and %s, want %s and %s", asked, m, o, ofMember, ofObserver)
	}
	soon(t, "the member list", func() bool { return client.Sync(t.Context()) == nil })
	if got := client.Endpoints(); got[0] != ofMember {
		t.Errorf("a client of %s has discovered %s, want %s", asked, got, ofMember)
	}
}

func wantURLOverHTTP(t *testing.T, secretFile, asked, want string) {
	t.Helper()
	web := &http.Client{Transport: &http.Transport{TLSClientConfig: libraryConfig(t, secretFile)}}
	defer web.CloseIdleConnections()
	for path, method := range map[string]string{"/v3/cluster/member/list": http.MethodPost, "/v2/members": http.MethodGet} {
		request, err := http.NewRequestWithContext(t.Context(), method, asked+path, nil)
		check(t, err)
		response, err := web.Do(request)
		check(t, err)
		var list struct {
			Members []struct{ ClientURLs []string }
		}
		err = json.NewDecoder(response.Body).Decode(&list)
		response.Body.Close()
		if err != nil || len(list.Members) != 1 || list.Members[0].ClientURLs[0] != want {
			t.Errorf("%s%s lists %v (%v), want %s", asked, path, list, err, want)
		}
	}
}
