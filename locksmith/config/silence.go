package config

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/coordd/coordd/locksmith/fetch"
	"github.com/coordd/coordd/locksmith/setting"
)

// Silence says which alerts the agent silences in Alertmanager while its machine is down on purpose.
type Silence struct {
	// URL names Alertmanager, with its path prefix if it has one. Without it, the agent silences nothing.
	URL string `yaml:"url"`
	// Matchers lists matchers in Alertmanager's syntax. An alert is silenced if it fits all. Their values may contain
	// {hostname} and {short_hostname}.
	Matchers []string `yaml:"matchers"`
	// Duration says when the silence expires by itself, from 1m to 24h, so that a machine that does not return pages you.
	Duration time.Duration `yaml:"duration"`
	// TokenFile names a file with a bearer token, which must allow the agent to read alerts, and to read and write silences.
	TokenFile string `yaml:"token_file"`
	// CAFile names a PEM file with CAs to trust instead of the system's.
	CAFile string `yaml:"ca_file"`
}

const (
	defaultSilence = 30 * time.Minute

	hostnamePlaceholder = "{hostname}"
	shortPlaceholder    = "{short_hostname}"
	exampleMatcher      = `instance=~"{hostname}(:[0-9]+)?"`

	// sampleHost replaces the placeholders while the settings are checked.
	sampleHost = "host1"
)

// placeholderLike matches names in braces, also in the forms of shells and templates. It matches the escapes of regular
// expressions that look like them too, such as \p{Greek}.
var placeholderLike = lazyRegexp(`(\\[pPx]|\$)?\{+\s*[a-zA-Z_.$][^{}]*\}+`)

// IsSet reports whether the agent makes silences.
func (s *Silence) IsSet() bool { return s.URL != "" }

// MatchersFor returns the matchers of one machine. It returns an error if they would silence too much.
func (s *Silence) MatchersFor(hostname string) (all Matchers, err error) {
	for _, text := range s.Matchers {
		some, err := readMatchers(text, hostname)
		if err != nil {
			return nil, err
		}
		all = append(all, some...)
	}
	if !slices.ContainsFunc(all, Matcher.isSelective) {
		return nil, fmt.Errorf("they would silence the alerts of every machine: add one that selects this machine, such as %s", exampleMatcher)
	}
	return all, nil
}

// readMatchers parses and checks one item of the setting, and replaces its placeholders.
func readMatchers(text, hostname string) (Matchers, error) {
	all, err := parseMatchers(text)
	if err != nil {
		return nil, err
	}
	for i, written := range all {
		for _, name := range placeholderLike().FindAllString(written.Value, -1) {
			if name != hostnamePlaceholder && name != shortPlaceholder && name[0] != '\\' {
				return nil, fmt.Errorf("%.60q is not a placeholder: write %s or %s", name, hostnamePlaceholder, shortPlaceholder)
			}
		}
		all[i] = written.on(hostname)
		if _, err := all[i].pattern(); err != nil {
			return nil, fmt.Errorf("%v: %q: correct the regular expression, or compare with = or !=", written, err.Error())
		}
		if written.IsEqual && all[i].valueMatches("") {
			return nil, fmt.Errorf("%v matches the empty text, and so every alert without that label: require a value, or remove the matcher", written)
		}
	}
	return all, nil
}

// on returns m with a host name instead of the placeholders.
func (m Matcher) on(hostname string) Matcher {
	short, _, _ := strings.Cut(hostname, ".")
	if m.IsRegex {
		hostname, short = regexp.QuoteMeta(hostname), regexp.QuoteMeta(short)
	}
	m.Value = strings.NewReplacer(hostnamePlaceholder, hostname, shortPlaceholder, short).Replace(m.Value)
	return m
}

// isSelective reports whether m names certain alerts. One that excludes alerts does not, nor one that matches made-up labels.
func (m Matcher) isSelective() bool {
	return m.IsEqual && !m.valueMatches("QzxUnrelated", "qzx-unrelated.invalid:1")
}

// validate reads no files: one that is missing must not keep the machine from rebooting.
func (s *Silence) validate(f *setting.Errors) {
	f.Between("silence.duration", s.Duration, time.Minute, 24*time.Hour)
	if !s.IsSet() {
		hasOthers := len(s.Matchers) > 0 || s.TokenFile != "" || s.CAFile != "" || s.Duration != defaultSilence
		f.If(hasOthers, "silence.url", "it is empty, but other silence settings are set: write the URL of Alertmanager, or remove them")
		return
	}
	_, err := fetch.ParseURL(s.URL)
	f.Add("silence.url", err)
	f.IfSet("silence.token_file", s.TokenFile, setting.Absolute)
	f.IfSet("silence.ca_file", s.CAFile, setting.Absolute)
	if len(s.Matchers) == 0 {
		f.Add("silence.matchers", fmt.Errorf("it is empty: say which alerts belong to this machine, such as ['%s']", exampleMatcher))
		return
	}
	before := len(*f)
	for i, text := range s.Matchers {
		_, err := readMatchers(text, sampleHost)
		f.Add(fmt.Sprintf("silence.matchers[%d]", i), err)
	}
	if len(*f) == before {
		_, err := s.MatchersFor(sampleHost)
		f.Add("silence.matchers", err)
	}
}

// checkScope returns a doubt if valid matchers seem to cover other machines too.
func (s *Silence) checkScope() error {
	if !s.IsSet() {
		return nil
	}
	ours, _ := s.MatchersFor(sampleHost) // Validate has checked them
	others, _ := s.MatchersFor("other")
	doubt := errors.New("none of them depends on the machine, so machines with the same settings silence each other's alerts: use " + hostnamePlaceholder)
	for _, m := range ours {
		switch {
		case !m.isSelective(), slices.Contains(others, m):
		case m.valueMatches(sampleHost+"0", sampleHost+"0:9100", sampleHost+"0.example.com:9100"):
			doubt = fmt.Errorf("on %s, the matcher for %s also matches %[1]s0: say what may follow the name, as in %[3]s", sampleHost, m.Name, exampleMatcher)
		default:
			return nil
		}
	}
	return doubt
}
