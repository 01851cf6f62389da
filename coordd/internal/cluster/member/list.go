package member

import (
	"slices"
	"strings"

	"github.com/coordd/coordd/proto/coordpb"
)

// ByID returns nil, whose fields are empty, if there is no such member.
func ByID(members []*coordpb.Member, id uint64) *coordpb.Member {
	for _, m := range members {
		if m.Id == id {
			return m
		}
	}
	return nil
}

// IndexByURLs returns the index of the member with these peer URLs, in any order and spelling, or
// -1.
func IndexByURLs(members []*coordpb.Member, urls []string) int {
	urls = spelledAlike(urls)
	return slices.IndexFunc(members, func(m *coordpb.Member) bool { return slices.Equal(spelledAlike(m.PeerUrls), urls) })
}

// spelledAlike normalizes URLs. The store may contain URLs that an earlier release did not
// normalize.
func spelledAlike(urls []string) []string {
	if normal, err := Normalize(urls); err == nil {
		return normal
	}
	return slices.Sorted(slices.Values(urls))
}

// ShareURL reports whether two lists have a URL in common, in any spelling.
func ShareURL(a, b []string) bool {
	b = spelledAlike(b)
	return slices.ContainsFunc(spelledAlike(a), func(url string) bool { return slices.Contains(b, url) })
}

// ShareAddress is ShareURL with or without TLS: a member that gets or loses it has not moved.
func ShareAddress(a, b []string) bool { return ShareURL(AllWithTLS(a), AllWithTLS(b)) }

// PeerURLs returns the peer URLs of all members.
func PeerURLs(members []*coordpb.Member) (urls []string) {
	for _, m := range members {
		urls = append(urls, m.GetPeerUrls()...)
	}
	return urls
}

// Describe returns members in the form of --initial-cluster.
func Describe(members []*coordpb.Member) string {
	all := make([]string, len(members))
	for i, m := range members {
		all[i] = m.Name + "=" + strings.Join(m.PeerUrls, ","+m.Name+"=")
	}
	return strings.Join(all, ",")
}

// At returns a member for each peer URL, to call machines whose IDs are not known. The URL is also the name.
func At(urls []string) (members []*coordpb.Member) {
	for _, url := range urls {
		members = append(members, &coordpb.Member{Name: url, PeerUrls: []string{url}})
	}
	return members
}
