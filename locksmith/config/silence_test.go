package config

import (
	"slices"
	"strings"
	"testing"
	"time"
)

// withMatchers returns a file of settings with one item of silence.matchers.
func withMatchers(t *testing.T, item string) Input {
	text := "silence:\n  url: http://a\n  matchers:\n    - '" + strings.ReplaceAll(item, "'", "''") + "'\n"
	return Input{Root: tree(t, map[string]string{etc: text})}
}

func TestMatchersOfAMachine(t *testing.T) {
	for item, want := range map[string]string{
		exampleMatcher:                                 `{instance=~"web1\\.example\\.com(:[0-9]+)?"}`,
		`node = {short_hostname}`:                      `{node="web1"}`,
		`{node="{hostname}", severity!=page, }`:        `{node="web1.example.com", severity!="page"}`,
		`a=~"{short_hostname}\.x{1,2}",b!~"\p{Greek}"`: `{a=~"web1\\.x{1,2}", b!~"\\p{Greek}"}`,
		`a="{short_hostname}, \"b\" \\"`:               `{a="web1, \"b\" \\"}`,
	} {
		l := load(t, withMatchers(t, item))
		if got, err := l.Config.Silence.MatchersFor("web1.example.com"); err != nil || got.String() != want || len(l.Warnings) > 0 {
			t.Errorf("%s: the matchers are %v, %v, with warnings %q; want %s", item, got, err, l.Warnings, want)
		}
	}
	s := Silence{Matchers: []string{`node="{short_hostname}"`}}
	if got, err := s.MatchersFor(".example.com"); err == nil {
		t.Errorf("an empty name gave %v", got)
	}
}

func TestWrongMatchers(t *testing.T) {
	for item, want := range map[string]string{
		``:                        `:4: silence.matchers[0]: "" is not a matcher`,
		`{}`:                      "is not a matcher",
		`instance: web1`:          "is not a matcher",
		`a="b`:                    "a value in double quotes",
		`a='b'`:                   "a value in double quotes",
		`a==b`:                    "a value in double quotes",
		`a="b" c="d"`:             "a comma between two matchers",
		`a=~"("`:                  "correct the regular expression",
		`a=~"b)|(c"`:              "correct the regular expression",
		`a="{host}"`:              `"{host}" is not a placeholder`,
		`a="${hostname}"`:         "is not a placeholder",
		`a="{{ hostname }}"`:      "is not a placeholder",
		`a=""`:                    "matches the empty text",
		`a=~".*"`:                 "matches the empty text",
		`b=c, a=~"({hostname})?"`: "matches the empty text",
		`alertname=~".+"`:         ":3: silence.matchers: they would silence the alerts of every machine",
		`alertname=~"\w+"`:        "every machine",
		`a=~"{hostname}|.+"`:      "every machine",
		`a!=""`:                   "every machine",
		`a!="{hostname}"`:         "every machine",
	} {
		if _, err := Load(withMatchers(t, item)); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "\n") {
			t.Errorf("%s: the error is %v, want one with %q", item, err, want)
		}
	}
}

func TestWrongSilence(t *testing.T) {
	const valid = "url: 'http://a', matchers: ['a={hostname}'], "
	for block, want := range map[string]string{
		"url: 'http://a'":              "silence.matchers: it is empty",
		"matchers: ['a={hostname}']":   "silence.url: it is empty",
		"duration: 1h":                 "silence.url: it is empty",
		"url: a, matchers: ['a=b']":    "must begin with http://",
		valid + "duration: 10s":        "silence.duration: 10s must be from",
		valid + "token_file: relative": "silence.token_file",
		valid + "ca_file: relative":    "silence.ca_file",
	} {
		if _, err := Load(Input{Root: tree(t, map[string]string{etc: "silence: {" + block + "}"})}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: the error is %v, want %q", block, err, want)
		}
	}
}

func TestDoubtfulMatchers(t *testing.T) {
	for item, want := range map[string]string{
		`job="node"`:                          ":3: silence.matchers: none of them depends on the machine",
		`job="node", instance!={hostname}`:    "none of them depends on the machine",
		`job="node", a=~"{hostname}|.+"`:      "none of them depends on the machine",
		`instance=~"{hostname}.*"`:            "on host1, the matcher for instance also matches host10",
		`instance=~"{short_hostname}.*:9100"`: "also matches host10",
	} {
		if got := load(t, withMatchers(t, item)).Warnings; len(got) != 1 || !strings.Contains(got[0], want) {
			t.Errorf("%s: the warnings are %q, want %q", item, got, want)
		}
	}
}

func TestSilenceFromEachSource(t *testing.T) {
	const url, one, two = "https://u:s3cret@a", `a=~"{hostname}:[0-9]{1,5}"`, `b!="c"`
	const both = one + ", " + two
	for name, in := range map[string]Input{
		"a list":        {Root: tree(t, map[string]string{etc: "silence:\n  url: " + url + "\n  matchers:\n  - " + one + "\n  - " + two})},
		"one text":      {Root: tree(t, map[string]string{etc: "silence:\n  url: " + url + "\n  matchers: " + both})},
		"variables":     {Root: t.TempDir(), Environ: []string{"LOCKSMITHD_SILENCE_URL=" + url, "LOCKSMITHD_SILENCE_MATCHERS=" + both}},
		"locksmith.env": {Root: tree(t, map[string]string{unitVariables: "LOCKSMITHD_SILENCE_URL=" + url + "\nLOCKSMITHD_SILENCE_MATCHERS='" + both + "'"})},
		"flags":         {Root: t.TempDir(), Flags: []Override{{"silence.url", url, "--set"}, {"silence.matchers", one, "--set"}, {"silence.matchers", two, "--set"}}},
	} {
		l := load(t, in)
		got, err := l.Config.Silence.MatchersFor("h")
		if err != nil || got.String() != `{a=~"h:[0-9]{1,5}", b!="c"}` || l.Config.Silence.Duration != 30*time.Minute || len(l.Warnings) > 0 {
			t.Errorf("%s: %+v gives %v, %v, with warnings %q", name, l.Config.Silence, got, err, l.Warnings)
		}
		var shown strings.Builder
		if err := l.WriteYAML(&shown); err != nil || strings.Contains(shown.String(), "s3cret") || !strings.Contains(shown.String(), one) {
			t.Errorf("%s: %v; the settings are shown as\n%s", name, err, &shown)
		}
	}
}

// FuzzMatchers: printed matchers parse to the same, and accepted ones never cover an alert without labels.
func FuzzMatchers(f *testing.F) {
	for _, text := range []string{exampleMatcher, `{a=b, c!~"d\"\\\n",}`, `a=~"\Q{hostname}"`, `a!=""`, "{"} {
		f.Add(text, "web1.example.com")
	}
	f.Fuzz(func(t *testing.T, text, hostname string) {
		parsed, err := parseMatchers(text)
		if err != nil {
			return
		}
		if again, err := parseMatchers(parsed.String()); err != nil || !slices.Equal(again, parsed) {
			t.Fatalf("%q is printed as %v, which parses to %v, %v", text, parsed, again, err)
		}
		s := Silence{URL: "http://a", Matchers: []string{text}}
		_ = s.checkScope() // it must not panic
		all, err := s.MatchersFor(hostname)
		if err == nil && !slices.ContainsFunc(all, func(m Matcher) bool { return m.valueMatches("") != m.IsEqual }) {
			t.Fatalf("%v covers an alert without labels", all)
		}
	})
}
