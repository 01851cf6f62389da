package member_test

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/coordd/coordd/coordd/internal/cluster/member"
)

func config() member.Config {
	return member.Config{
		Name:                     "b",
		InitialAdvertisePeerURLs: []string{"http://10.0.0.2:2380"},
		InitialCluster:           "a=http://10.0.0.1:2380,b=http://10.0.0.2:2380,c=http://10.0.0.3:2380,c=http://c.example:2380",
		InitialClusterToken:      "etcd-cluster",
	}
}

func TestBootstrap(t *testing.T) {
	c, err := member.Bootstrap(config())
	if err != nil {
		t.Fatal(err)
	}
	if len(c.Members) != 3 {
		t.Fatalf("%d members, want 3", len(c.Members))
	}
	voters := member.ConfState(c.Members).Voters
	if !slices.IsSorted(voters) || len(voters) != 3 || !slices.Contains(voters, c.Self) {
		t.Errorf("voters %x, want three with self, %x", voters, c.Self)
	}
	for _, m := range c.Members {
		if m.Name == "b" && m.Id != c.Self {
			t.Errorf("self is %x, but b has the id %x", c.Self, m.Id)
		}
		if m.Name == "c" && !slices.Equal(m.PeerUrls, []string{"http://10.0.0.3:2380", "http://c.example:2380"}) {
			t.Errorf("c has the URLs %q", m.PeerUrls)
		}
	}
}

// These are the ids that etcd shows for a member without flags, so operators
// know them.
func TestIDsAreThoseOfEtcd(t *testing.T) {
	id := member.ID([]string{"http://localhost:2380"}, "etcd-cluster")
	if id != 0x8e9e05c52164694d {
		t.Errorf("member id %x, want 8e9e05c52164694d", id)
	}
	if cluster := member.ClusterID([]uint64{id}); cluster != 0xcdf818194e3a8c32 {
		t.Errorf("cluster id %x, want cdf818194e3a8c32", cluster)
	}
}

func TestEveryMemberDerivesTheSameCluster(t *testing.T) {
	first, err := member.Bootstrap(config())
	if err != nil {
		t.Fatal(err)
	}
	other := member.Config{
		Name:                     "c",
		InitialAdvertisePeerURLs: []string{"http://C.example:2380", "http://10.0.0.3:2380"},
		InitialCluster:           "c=http://C.Example:2380, b=http://10.0.0.2:2380 ,,c=http://10.0.0.3:2380,a=http://10.0.0.1:2380, ",
		InitialClusterToken:      "etcd-cluster",
	}
	second, err := member.Bootstrap(other)
	if err != nil {
		t.Fatal(err)
	}
	if first.ID != second.ID || !slices.Equal(member.ConfState(first.Members).Voters, member.ConfState(second.Members).Voters) {
		t.Errorf("b derives cluster %x with voters %x, c derives %x with %x", first.ID, member.ConfState(first.Members).Voters, second.ID, member.ConfState(second.Members).Voters)
	}
	if first.Self == second.Self {
		t.Error("two members have the same ID")
	}
	other.InitialClusterToken = "another"
	third, err := member.Bootstrap(other)
	if err != nil {
		t.Fatal(err)
	}
	if third.ID == second.ID || third.Self == second.Self {
		t.Error("another token gives the same IDs")
	}
}

// Each error tells what is wrong and how to fix it.
func TestBootstrapRefuses(t *testing.T) {
	for _, tc := range []struct {
		name   string
		change func(*member.Config)
		is     error
		says   string
	}{
		{"empty", func(c *member.Config) { c.InitialCluster = " " }, member.ErrInitialCluster, "list all members"},
		{"no equals sign", func(c *member.Config) { c.InitialCluster = "a" }, member.ErrInitialCluster, "name=http://host:port"},
		{"no name", func(c *member.Config) { c.InitialCluster = "=http://a:1" }, member.ErrInitialCluster, "name=http://host:port"},
		{"only commas", func(c *member.Config) { c.InitialCluster = " ,," }, member.ErrInitialCluster, "list all members"},
		{"no port", func(c *member.Config) { c.InitialCluster = "b=http://10.0.0.2" }, member.ErrURL, "host:port"},
		{"port out of range", func(c *member.Config) { c.InitialCluster = "b=http://10.0.0.2:70000" }, member.ErrURL, "65535"},
		{"port 0", func(c *member.Config) { c.InitialCluster = "b=http://10.0.0.2:0" }, member.ErrURL, "port 0"},
		{"no host", func(c *member.Config) { c.InitialCluster = "b=http://:2380" }, member.ErrURL, "no host"},
		{"path", func(c *member.Config) { c.InitialCluster = "b=http://10.0.0.2:2380/raft" }, member.ErrURL, "path"},
		{"scheme", func(c *member.Config) { c.InitialCluster = "b=tcp://10.0.0.2:2380" }, member.ErrURL, "http, https, unix or unixs"},
		{"user", func(c *member.Config) { c.InitialCluster = "b=http://me@10.0.0.2:2380" }, member.ErrURL, "user"},
		{"two members, one URL", func(c *member.Config) { c.InitialCluster += ",a=http://10.0.0.2:2380" }, member.ErrInitialCluster, "members a and b both have"},
		{"name not listed", func(c *member.Config) { c.Name = "z" }, member.ErrMismatch, `no member "z", only a, b, c`},
		{"advertises another URL", func(c *member.Config) { c.InitialAdvertisePeerURLs = []string{"http://10.0.0.9:2380"} }, member.ErrMismatch, "use the same URLs in both"},
		{"advertises garbage", func(c *member.Config) { c.InitialAdvertisePeerURLs = []string{"\x00"} }, member.ErrURL, "--initial-advertise-peer-urls"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			c := config()
			tc.change(&c)
			_, err := member.Bootstrap(c)
			if !errors.Is(err, tc.is) || !strings.Contains(err.Error(), tc.says) {
				t.Errorf("error %v; want one that is %q and says %q", err, tc.is, tc.says)
			}
		})
	}
}

func TestNormalize(t *testing.T) {
	for given, want := range map[string]string{
		"http://A.Example:2380":                   "http://a.example:2380",
		"http://[fd00:0000:0000:0007::002A]:2380": "http://[fd00:0:0:7::2a]:2380",
		"http://[::ffff:192.0.2.1]:2380":          "http://[::ffff:192.0.2.1]:2380",
		"http://[FE80:0::1%25eth0]:2380":          "http://[fe80::1%25eth0]:2380",
		"https://192.0.2.1:2380":                  "https://192.0.2.1:2380",
		"unix:///Run/Peer.sock":                   "unix:///Run/Peer.sock",
	} {
		if got, err := member.Normalize([]string{given, given}); err != nil || len(got) != 1 || got[0] != want {
			t.Errorf("%s becomes %q, %v; want %s", given, got, err, want)
		}
	}
}

func TestParseURL(t *testing.T) {
	for _, want := range []string{"http://127.0.0.1:0", "https://[::1]:2379", "http://:2380", "unix:///run/coordd.sock", "unixs:///run/tls.sock"} {
		if u, err := member.ParseURL(" " + want); err != nil || u.String() != want {
			t.Errorf("got %v, %v, want %s", u, err, want)
		}
	}
	if _, err := member.ParseURL(""); !errors.Is(err, member.ErrURL) {
		t.Errorf("ParseURL of an empty string: %v, want ErrURL", err)
	}
}

func FuzzParseInitialCluster(f *testing.F) {
	f.Add("a=http://a:1,b=unix://x", "t")
	f.Fuzz(func(t *testing.T, list, token string) {
		members, err := member.ParseInitialCluster(list, token)
		if err == nil && len(members) == 0 {
			t.Error("ParseInitialCluster returns neither a member nor an error")
		}
	})
}
