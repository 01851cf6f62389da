package restore

import (
	"encoding/json"
	"slices"
	"strings"

	"github.com/coordd/coordd/kvcore/backend"
)

// usedTLS reports whether a member of a backup's cluster had a URL with TLS. A backup has no other trace of a secret or of
// certificates. It reads only the records of the members, because opening the store would build the index of all keys.
func usedTLS(b backend.Backend) bool {
	r := b.Reader()
	defer r.Release()
	for _, record := range r.Ascend(backend.Members, nil, nil) {
		var m struct {
			PeerURLs   []string `json:"peerURLs"`
			ClientURLs []string `json:"clientURLs"`
		}
		if err := json.Unmarshal(record, &m); err != nil {
			return true // the restore replaces the damaged record, so it need not fail
		}
		if slices.ContainsFunc(slices.Concat(m.PeerURLs, m.ClientURLs), hasTLS) {
			return true
		}
	}
	return false
}

func hasTLS(url string) bool {
	return strings.HasPrefix(url, "https:") || strings.HasPrefix(url, "unixs:")
}

// isOpenOnPurpose reports whether a peer URL of the new cluster shows that it is meant to run without TLS. One on loopback is
// only the default, which --join replaces.
func isOpenOnPurpose(url string) bool {
	return !hasTLS(url) && !strings.HasPrefix(url, "http://127.0.0.1:")
}
