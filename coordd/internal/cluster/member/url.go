package member

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"net/url"
	"slices"
	"strconv"
	"strings"
)

// ErrURL means that a string is not a URL on which members or clients can listen or be reached.
var ErrURL = errors.New("member: invalid URL")

// ParseURL parses a listen or advertise URL: http://host:port, https://host:port, or for a socket unix://path and, with
// TLS, unixs://path. The first two must have no path, and none may have a query or user. A listener with an empty host
// listens on all addresses. It fails with [ErrURL].
func ParseURL(s string) (*url.URL, error) {
	u, err := url.Parse(strings.TrimSpace(s))
	if err != nil {
		return nil, fmt.Errorf("%w %q: use the form http://host:port, and commas between several", ErrURL, s)
	}
	switch u.Scheme {
	case "unix", "unixs":
		if u.Host+u.Path == "" {
			return nil, fmt.Errorf("%w %q: no socket path; use the form unix:///path/of/socket", ErrURL, s)
		}
	case "http", "https":
		if err := checkHostPort(u); err != nil {
			return nil, fmt.Errorf("%w %q: %w", ErrURL, s, err)
		}
	default:
		return nil, fmt.Errorf("%w %q: the scheme must be http, https, unix or unixs, such as http://host:port", ErrURL, s)
	}
	if u.RawQuery != "" || u.ForceQuery || u.Fragment != "" || u.User != nil {
		return nil, fmt.Errorf("%w %q: remove user, query and fragment", ErrURL, s)
	}
	return u, nil
}

func checkHostPort(u *url.URL) error {
	_, port, err := net.SplitHostPort(u.Host)
	if err != nil {
		return errors.New("it does not have the form host:port; add the port, usually :2379 for clients and :2380 for members")
	}
	if _, err := strconv.ParseUint(port, 10, 16); err != nil {
		return fmt.Errorf("port %q is not a number from 0 to 65535", port)
	}
	if u.Path != "" {
		return fmt.Errorf("it must not contain a path; remove %q", u.Path)
	}
	return nil
}

// Normalize checks that others can dial the URLs of a member, sorts them, removes duplicates, and gives each one a canonical form: hosts in
// lower case, IPv6 addresses in short form. It fails with [ErrURL].
func Normalize(urls []string) ([]string, error) {
	out := make([]string, 0, len(urls))
	for _, s := range urls {
		u, err := ParseURL(s)
		if err != nil {
			return nil, err
		}
		switch {
		case u.Scheme == "unix" || u.Scheme == "unixs":
		case u.Hostname() == "":
			return nil, fmt.Errorf("%w %q: it has no host; give the address at which the other members reach this one", ErrURL, u)
		case u.Port() == "0":
			return nil, fmt.Errorf("%w %q: port 0 cannot be reached; give the port that the member listens on", ErrURL, u)
		default:
			u.Host = strings.ToLower(u.Host)
			if ip, err := netip.ParseAddr(u.Hostname()); err == nil && ip.Is6() {
				u.Host = net.JoinHostPort(ip.String(), u.Port())
			}
		}
		out = append(out, u.String())
	}
	slices.Sort(out)
	return slices.Compact(out), nil
}

// WithTLS returns a URL with https or unixs in place of http or unix. It leaves other text as it is.
func WithTLS(s string) string {
	scheme, rest, _ := strings.Cut(strings.TrimSpace(s), ":")
	if scheme = strings.ToLower(scheme); scheme == "http" || scheme == "unix" {
		return scheme + "s:" + rest
	}
	return s
}

// AllWithTLS is WithTLS for a list. It does not change the list.
func AllWithTLS(urls []string) (all []string) {
	for _, s := range urls {
		all = append(all, WithTLS(s))
	}
	return all
}
