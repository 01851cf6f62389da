//go:build long

package authz

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// otherRights are command lines that need other rights than the same command in [commands], because of their flags or keys.
var otherRights = []command{
	{"app", "coordctl put app/c 1", outcome{}},
	{"app", "coordctl get app/c app/d", outcome{}},
	{"app", "coordctl limit app/", outcome{}},
	{"app", "coordctl lease grant 600", outcome{}},
	{"app", "coordctl put app/leased 1 --lease $id", outcome{}},
	{"app", "coordctl lease keep-alive --once $id", outcome{}},
	{"app", "coordctl lease revoke $id", outcome{}},
	{"app", "coordctl run --lock app/report --schedule daily true", outcome{}},
	{"app", "coordctl jobs app/report", outcome{}},
	{"app", "coordctl run --lock app/slots -n 2 true", outcome{}},
	{"app", "coordctl run --lock app/both --etcd-layout true", outcome{}},
	{"app", "coordctl locks ask app/free", outcome{fails: "nobody holds"}},
	{"app", "coordctl locks break app/free --reason test --force", outcome{fails: "nobody holds"}},
	{"app", "coordctl locks --kind queue app/items", outcome{fails: "nobody holds"}},
}

var advice = regexp.MustCompile("`coordctl credentials grant (\\S+) (--\\S+ \\S+)`")

// TestAdviceIsEnoughAndNoMore runs each command of coordctl as a new user without roles. If that is refused, the grant in the
// hint must let the command work, and a lesser grant must not.
func TestAdviceIsEnoughAndNoMore(t *testing.T) {
	t.Parallel()
	s := newShell(t, false)
	asRoot := func(line string) { s.run(t, command{"root", "coordctl " + line, outcome{}}) }
	for _, line := range []string{
		"user add root:root", "user grant-role root root", "user add app:app", "role add app",
		"role add all-keys", "role grant-permission all-keys readwrite \x01 --from-key", "auth enable",
	} {
		s.run(t, command{"", "coordctl " + line, outcome{}})
	}

	for i, c := range slices.Concat(otherRights, commands) {
		if !strings.HasPrefix(c.line, "coordctl ") {
			continue
		}

		c.as = fmt.Sprint("user", i)
		asRoot("user add " + c.as + ":" + c.as)
		text, _ := s.output(t, c)
		if !refused.MatchString(text) {
			continue
		}

		found := advice.FindStringSubmatch(text)
		if found == nil || found[1] != c.as {
			t.Errorf("%s names no grant for %s:\n%s", c.line, c.as, text)
			continue
		}
		grant := strings.Replace(found[2], "PREFIX", "app/", 1) // the hint leaves that to its reader

		if lesser := lesserGrant(c, grant); lesser != "" {
			other := command{"lesser" + c.as, c.line, c.outcome}
			asRoot("user add " + other.as + ":" + other.as)
			asRoot("credentials grant " + other.as + " " + lesser)
			if text, _ := s.output(t, other); !refused.MatchString(text) {
				t.Errorf("%s advises %s, but %s is enough:\n%s", c.line, grant, lesser, text)
			}
		}

		asRoot("credentials grant " + c.as + " " + grant)
		s.run(t, c)
	}
}

// lesserGrant returns flags of 'credentials grant' that permit as much as possible, but less than a grant. It returns "" for
// --lock-prefix and the role lock-viewer: neither includes the other, and no flag grants less.
func lesserGrant(c command, grant string) string {
	flag, value, _ := strings.Cut(grant, " ")
	switch {
	case c.line == "coordctl epoch bump": // its key is reserved, so only built-in roles count
		return "--locks --role operator --role reboots --role status-viewer"
	case grant == "--role root":
		return "--role all-keys --locks"
	case flag == "--prefix":
		return "--lock-prefix " + value + " --role lock-viewer"
	case flag == "--lock-prefix", grant == "--role lock-viewer":
		return ""
	}
	return "--role lock-viewer"
}
