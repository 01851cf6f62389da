package coordd

import (
	"errors"
	"fmt"
	"net/netip"
	"net/url"
	"os"
	"slices"
	"strings"
	"unicode"
)

// These are the limits of DNS.
const (
	maxNameBytes  = 253
	maxLabelBytes = 63
)

func (c *Config) validateClientNames() error {
	if len(c.ClientNames) > 0 && !c.hasSecret() {
		return fmt.Errorf("%w: --client-names needs --secret-file: it adds names to the certificate that the secret makes", ErrConfig)
	}
	for _, name := range c.ClientNames {
		if _, err := parseClientName(name); err != nil {
			return fmt.Errorf("%w: --client-names %q: %w", ErrConfig, name, err)
		}
	}
	return nil
}

// parseClientName returns the canonical form of an IP address, or of a DNS name that may begin with a wildcard.
func parseClientName(text string) (string, error) {
	if ip, err := netip.ParseAddr(strings.TrimSuffix(strings.TrimPrefix(text, "["), "]")); err == nil {
		if ip = ip.Unmap().WithZone(""); ip.IsUnspecified() {
			return "", errors.New("a certificate cannot name all addresses; give those that clients dial")
		}
		return ip.String(), nil
	}
	if strings.ContainsAny(text, ":/") {
		return "", errors.New("give only the host, without a scheme, port or prefix length")
	}
	if !isASCII(text) {
		return "", errors.New("write an international name in its ASCII form, with xn--")
	}
	name := strings.ToLower(strings.TrimSuffix(text, "."))
	labels := strings.Split(strings.TrimPrefix(name, "*."), ".")
	endsInNumber := strings.Trim(labels[len(labels)-1], "0123456789") == "" // as a mistyped address does
	if len(name) > maxNameBytes || endsInNumber || slices.ContainsFunc(labels, isInvalidLabel) {
		return "", errors.New("give a DNS name or an IP address, such as store.example.com or 10.0.0.9")
	}
	return name, nil
}

// isInvalidLabel allows underscores, which the names of containers often have.
func isInvalidLabel(label string) bool {
	return label == "" || len(label) > maxLabelBytes || strings.Trim(label, "-") != label ||
		strings.Trim(label, "abcdefghijklmnopqrstuvwxyz0123456789-_") != ""
}

func isASCII(text string) bool {
	return !strings.ContainsFunc(text, func(r rune) bool { return r > unicode.MaxASCII })
}

// clientNames returns ClientNames in canonical form and order, so that those of two machines can be compared.
func (c *Config) clientNames() []string {
	names := make([]string, len(c.ClientNames))
	for i, text := range c.ClientNames {
		names[i], _ = parseClientName(text) // Validate has parsed them
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// certifiedHosts returns the names and addresses by which clients may know this machine.
func (c *Config) certifiedHosts() []string {
	name, _ := os.Hostname() // may be empty
	hosts := append(c.clientNames(), "localhost", "127.0.0.1", "::1", name)
	for _, s := range slices.Concat(c.AdvertiseClientURLs, c.InitialAdvertisePeerURLs, c.ListenClientURLs, c.ListenClientHTTPURLs, c.ListenMetricsURLs) {
		if u, err := url.Parse(strings.TrimSpace(s)); err == nil && !isSocket(u) {
			host, _, _ := strings.Cut(u.Hostname(), "%") // without the zone of an IPv6 address
			hosts = append(hosts, host)
		}
	}
	slices.Sort(hosts)
	return slices.DeleteFunc(slices.Compact(hosts), func(host string) bool {
		ip, _ := netip.ParseAddr(host)
		return host == "" || ip.IsUnspecified() || !isASCII(host)
	})
}
