package config

import (
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/coordd/coordd/locksmith/fetch"
	"github.com/coordd/coordd/locksmith/rollout"
	"github.com/coordd/coordd/locksmith/setting"
	"github.com/coordd/coordd/recipes/input"
)

// Notify says where people are told about rollouts, and about machines that need them.
type Notify struct {
	// Format says what the webhook understands: `slack`, `mattermost`, `teams`, `ntfy` or `json`. Without it, nobody is told.
	Format Format `yaml:"format"`
	// URL names the webhook. Prefer `url_file`.
	URL Secret `yaml:"url"`
	// URLFile names a file whose first line is the URL of the webhook.
	URLFile string `yaml:"url_file"`
	// TokenFile names a file with a bearer token.
	TokenFile string `yaml:"token_file"`
	// CAFile names a PEM file with CAs to trust instead of the system's.
	CAFile string `yaml:"ca_file"`
	// Proxy names an HTTP proxy by its URL.
	Proxy string `yaml:"proxy"`
	// StuckAfter says how long one step of a machine may take outside of rollouts, from 1s to 30 days. After that, the machine
	// counts as stuck.
	StuckAfter time.Duration `yaml:"stuck_after"`
}

// Format is what a webhook understands.
type Format string

// The formats.
const (
	FormatSlack      Format = "slack"
	FormatMattermost Format = "mattermost"
	FormatTeams      Format = "teams"
	FormatNtfy       Format = "ntfy"
	FormatJSON       Format = "json"
)

// IsSet reports whether there is a webhook.
func (n *Notify) IsSet() bool { return n.URL != "" || n.URLFile != "" }

// validate reads no files: one that is missing must not keep the machine from rebooting.
func (n *Notify) validate(f *setting.Errors) {
	f.Between("notify.stuck_after", n.StuckAfter, time.Second, 30*24*time.Hour)
	if !n.IsSet() {
		f.If(*n != Notify{StuckAfter: rollout.DefaultStuckAfter}, "notify.url_file", "it is empty, but other notify settings are set")
		return
	}
	isKnown := slices.Contains([]Format{FormatSlack, FormatMattermost, FormatTeams, FormatNtfy, FormatJSON}, n.Format)
	f.If(!isKnown, "notify.format", "it must be slack, mattermost, teams, ntfy or json")
	f.If(n.URL != "" && n.URLFile != "", "notify.url", "notify.url_file is also set: remove one")
	f.IfSet("notify.url", string(n.URL), func(text string) error { _, err := parseSecretURL(text); return err })
	f.If(n.URLFile != "" && setting.Absolute(n.URLFile) != nil, "notify.url_file", "it must be an absolute path; a URL belongs into that file")
	f.IfSet("notify.token_file", n.TokenFile, setting.Absolute)
	f.IfSet("notify.ca_file", n.CAFile, setting.Absolute)
	f.IfSet("notify.proxy", n.Proxy, func(text string) error { _, err := fetch.ParseURL(text); return err })
}

// URLSetting returns the name of the setting that gives the URL.
func (n *Notify) URLSetting() string {
	if n.URLFile != "" {
		return "notify.url_file"
	}
	return "notify.url"
}

// urlText returns the line with the URL, and the rest of its file.
func (n *Notify) urlText() (first, rest string, err error) {
	if n.URLFile == "" {
		return string(n.URL), "", nil
	}
	content, err := input.ReadRegularFile(n.URLFile, input.MaxTextBytes)
	first, rest, _ = strings.Cut(string(content), "\n")
	return first, rest, err
}

// comment matches a comment up to the end of its line.
var comment = lazyRegexp(`(^|[\s\pZ])#.*`)

// URLWarnings says what is ignored in the text of the URL, or was probably meant otherwise. They do not contain it.
func (n *Notify) URLWarnings() (warnings []string) {
	first, rest, _ := n.urlText() // ReadURL reports the error
	warn := func(text string) { warnings = append(warnings, n.URLSetting()+": "+text) }
	if comment().MatchString(first) {
		warn("# and what follows are ignored as a comment: give the URL a line of its own")
	}
	address, _ := input.Clean(comment().ReplaceAllString(first, "")) // likewise
	if doubt := checkURL(address); doubt != nil {
		warn(doubt.Error())
	}
	if strings.TrimSpace(comment().ReplaceAllString(rest, "")) != "" {
		warn("only the first line of " + n.URLFile + " is used")
	}
	return warnings
}

// ReadURL returns the URL of the webhook. Its errors do not contain it.
func (n *Notify) ReadURL() (*url.URL, error) {
	first, _, err := n.urlText()
	if err != nil {
		return nil, fmt.Errorf("notify.url_file: %w", err)
	}
	if n.URLFile == "" {
		return parseSecretURL(first)
	}
	u, err := parseSecretURL(first)
	if err != nil {
		return nil, fmt.Errorf("notify.url_file: the first line of %s: %w", n.URLFile, err)
	}
	return u, nil
}

func parseSecretURL(text string) (*url.URL, error) {
	text, err := input.Clean(comment().ReplaceAllString(text, ""))
	if err != nil {
		return nil, err
	}
	u, err := fetch.ParseURL(text)
	if err != nil { // it may quote the text
		return nil, errors.New("it must be a URL that begins with https:// or http://")
	}
	return u, nil
}

func (d *decoder) warnOfWebhook() {
	n := &d.Config.Notify
	d.Warnings = append(d.Warnings, n.URLWarnings()...)
	if n.IsSet() && d.Config.Strategy != StrategySlot {
		d.Warnings = append(d.Warnings, "notify has no effect: only agents with the strategy etcd-lock send notifications")
	}
	if n.URLFile != "" && readableByOthers(n.URLFile) {
		d.Warnings = append(d.Warnings, fmt.Sprintf("notify.url_file: %s can be read by every user: chmod o-r it", n.URLFile))
	}
	if path := d.fileOf("notify.url"); n.URL != "" && readableByOthers(path) {
		d.Warnings = append(d.Warnings, fmt.Sprintf("notify.url: %s can be read by every user: chmod o-r it, or use notify.url_file", path))
	}
}
