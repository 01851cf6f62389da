package config

import (
	"fmt"
	"reflect"
	"regexp"
	"strings"

	"github.com/coordd/coordd/recipes/input"
)

// The settings that take any text, so that a mistake in one would go unnoticed.
var (
	nameSettings    = regexp.MustCompile(`^machine\.(group|zone|id|hostname|store_member)$|^kubernetes\.node$`)
	literalSettings = regexp.MustCompile(`_file$|^store\.(prefix|username|credentials)$|\.kubeconfig$`)
	patternSettings = regexp.MustCompile(`\.(only|ignore)$`)
)

// warnOfDoubts warns of valid texts that were probably meant otherwise. They keep their meaning: a machine that an upgrade
// moved to another group, or gave another id, would lose its slot.
func (d *decoder) warnOfDoubts() {
	names, values := settingsOf(reflect.ValueOf(d.Config), "")
	for i, name := range names {
		var doubt error
		switch text := values[i].String(); {
		case d.Origins[name] == "":
		case nameSettings.MatchString(name):
			doubt = input.CheckName(text)
		case name == "windows", name == "blackouts":
			doubt = checkZones(values[i])
		case name == "triggers.sentinel_file" && strings.ContainsAny(text, "*,"):
			doubt = fmt.Errorf("%q is the name of one file, not a pattern or a list", text)
		case literalSettings.MatchString(name):
			doubt = input.CheckLiteral(text)
		case patternSettings.MatchString(name):
			doubt = input.CheckPattern(text)
		case strings.HasSuffix(name, "command"):
			doubt = checkProgram(values[i].Interface().([]string))
		}
		if doubt != nil {
			d.warn(d.Origins[name], "%s: %v", name, doubt)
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
