package config

import (
	"errors"
	"fmt"
	"reflect"
	"strings"

	"github.com/coordd/coordd/recipes/input"
)

// The settings that take any text, so that a mistake in one would go unnoticed.
var (
	nameSettings    = lazyRegexp(`^machine\.(group|zone|id|hostname|store_member)$|^kubernetes\.node$`)
	literalSettings = lazyRegexp(`_file$|^store\.(prefix|username|credentials)$|\.kubeconfig$`)
	patternSettings = lazyRegexp(`\.(only|ignore)$`)
	textSettings    = lazyRegexp(`\.(only|ignore|zone|hostname|store_member|node|message|reason)$`)
)

// Words that people write to turn a setting on or off.
var (
	switchWord = lazyRegexp(`(?i)^(true|false|yes|no|on|off|enabled?|disabled?)$`)
	amountWord = lazyRegexp(`(?i)^(all|any|none|auto|0|1)$`)
)

// warnOfDoubts warns of valid texts that were probably meant otherwise. They keep their meaning: a machine that an upgrade
// moved to another group, or gave another id, would lose its slot.
func (d *decoder) warnOfDoubts() {
	names, values := settingsOf(reflect.ValueOf(d.Config), "")
	for i, name := range names {
		var doubt error
		switch text := values[i].String(); {
		case d.Origins[name] == "":
		case textSettings().MatchString(name) && switchWord().MatchString(text), patternSettings().MatchString(name) && amountWord().MatchString(text):
			doubt = fmt.Errorf("%q is read as a name or text, and turns nothing on or off", text)
		case name == "rollouts.restart", name == "health.units", name == "health.ignore_units":
			doubt = checkItems(values[i].Interface().([]string), "units, such as [nginx.service]")
		case name == "kubernetes.blocking_pods":
			doubt = checkItems(d.Config.Kubernetes.BlockingPods, "label selectors, such as [app=backup]")
		case name == "silence.matchers":
			doubt = d.Config.Silence.checkScope()
		case strings.HasSuffix(name, ".url") && name != "notify.url", name == "notify.proxy":
			doubt = checkURL(text)
		case strings.HasSuffix(name, ".token_file") && !isMissing(text):
			doubt = checkToken(text)
		case nameSettings().MatchString(name):
			doubt = input.CheckName(text)
		case name == "windows", name == "blackouts":
			doubt = checkZones(values[i])
		case name == "triggers.sentinel_file" && strings.ContainsAny(text, "*,"):
			doubt = fmt.Errorf("%q is the name of one file, not a pattern or a list", text)
		case literalSettings().MatchString(name):
			doubt = input.CheckLiteral(text)
		case patternSettings().MatchString(name):
			doubt = input.CheckPattern(text)
		case strings.HasSuffix(name, "command"):
			doubt = checkProgram(values[i].Interface().([]string))
		}
		if doubt != nil {
			d.warn(d.Origins[name], "%s: %v", name, doubt)
		}
	}
	for i, h := range d.Config.Health.HTTP {
		if doubt := checkURL(h.URL); doubt != nil {
			d.warn(d.Origins["health.http"], "health.http[%d].url: %v", i, doubt)
		}
	}
	for name, argv := range d.Config.Programs {
		if doubt := checkProgram(argv); doubt != nil {
			d.warn(d.findOrigin(name), "%s: %v", name, doubt)
		}
	}
}

// checkZones returns the first doubt about the time zones in a list of windows or blackouts.
func checkZones(list reflect.Value) error {
	for _, one := range list.Seq2() {
		if err := input.CheckZone(one.FieldByName("Zone").String()); err != nil {
			return fmt.Errorf("%w; the second applies", err)
		}
	}
	return nil
}

// checkItems returns the first doubt about a list of names. want says what belongs there.
func checkItems(items []string, want string) error {
	for _, item := range items {
		switch word := strings.TrimSuffix(item, ".service"); {
		case switchWord().MatchString(word), amountWord().MatchString(word):
			return fmt.Errorf("%s is read as the name %q: list %s, or write [] for none", word, item, want)
		case strings.HasSuffix(word, "@"):
			return fmt.Errorf("%q is a template: list its instances", item)
		}
	}
	return nil
}

// checkURL returns a doubt about a valid URL. It does not quote it, since that may have a secret.
func checkURL(text string) error {
	switch {
	case strings.Contains(text, " "):
		return errors.New("a space and what follows count as part of the URL: remove them, or write %20")
	case strings.Contains(text, "#"):
		return errors.New("# and what follows are not sent: remove them, or write %23")
	case input.CheckLiteral(text) != nil:
		return errors.New("it has a quote, or a variable that nothing has replaced")
	}
	return nil
}

func checkToken(path string) error {
	content, _ := input.ReadRegularFile(path, input.MaxTextBytes) // the code that uses the token reports the error
	if len(strings.Fields(string(content))) > 1 {
		return fmt.Errorf("all of %s counts as the token, but it has several words: remove comments and the word Bearer", path)
	}
	return nil
}

// warnOfIgnored names the settings that have no effect because of another one.
func (d *decoder) warnOfIgnored() {
	var defaults Config
	defaults.Defaults()
	c, users := &d.Config, &d.Config.Blockers.Users
	ignored := func(name string, isIgnored bool, why string) {
		if isIgnored {
			d.warn(d.findOrigin(name), "%s has no effect: %s", name, why)
		}
	}
	ignored("machine.id_file", c.Machine.ID != "" && c.Machine.IDFile != "" && c.Machine.IDFile != defaults.Machine.IDFile, "machine.id is set")
	ignored("machine.stage", c.Strategy == StrategyReboot && c.Machine.Stage != 0, "the strategy reboot waits for no other machine")
	ignored("machine.ephemeral", c.Strategy == StrategyReboot && c.Machine.Ephemeral, "no other machine waits for one with the strategy reboot")
	ignored("machine.priority", c.Strategy == StrategyReboot && c.Machine.Priority != 0, "the strategy reboot waits for no other machine")
	ignored("blockers.users.grace", !users.Block && users.Grace != 0 && users.Grace != defaults.Blockers.Users.Grace, "blockers.users.block is false")
	ignored("blockers.users.message", users.Message != "" && (!users.Block || users.Grace == 0), "users are warned only with block: true and a grace above 0")
	ignored("rollouts.without_users", c.Rollouts.WithoutUsers && !c.Rollouts.Any(), "set rollouts.reboot, rollouts.update or rollouts.restart")
	unusedCA := func(block, caFile, url string) {
		ignored(block+".ca_file", caFile != "" && strings.HasPrefix(url, "http://"), "the URL begins with http://")
	}
	unusedCA("blockers.prometheus", c.Blockers.Prometheus.CAFile, c.Blockers.Prometheus.URL)
	unusedCA("blockers.alertmanager", c.Blockers.Alertmanager.CAFile, c.Blockers.Alertmanager.URL)
	unusedCA("silence", c.Silence.CAFile, c.Silence.URL)
	for i, h := range c.Health.HTTP {
		unusedCA(fmt.Sprintf("health.http[%d]", i), h.CAFile, h.URL)
	}
}
