package config

import (
	"errors"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/coordd/coordd/locksmith/internal/host/unitname"
	"github.com/coordd/coordd/locksmith/setting"
	"github.com/coordd/coordd/recipes/input"
)

const controlPrefix = "LOCKSMITHCTL_"

// restartKeys are the variables for the own flags of locksmithctl restart, without their prefix.
var restartKeys = []string{"CHECK", "WAIT", "STABLE_FOR", "DEADLINE", "ZONE", "MEMBER"}

// Restart is what the files of lock-restart@ say about each restart of a unit.
type Restart struct {
	Check               []string
	Member              string
	StableFor, Deadline time.Duration // 0: not set
	Warnings            []string
}

// ReadRestart reads the files of a unit for a restart by a rollout. An error means that a check may be lost.
func ReadRestart(root, unit string) (Restart, error) {
	var d decoder
	var r Restart
	for _, v := range d.restartVariables(root, unit) {
		var err error
		switch strings.TrimPrefix(v.name, controlPrefix) {
		case "CHECK":
			r.Check = d.check(v)
		case "MEMBER":
			r.Member = strings.TrimSpace(v.value)
			err = input.CheckName(r.Member)
		case "STABLE_FOR":
			r.StableFor, err = input.Duration(v.value)
		case "DEADLINE":
			r.Deadline, err = input.Duration(v.value)
		default:
			err = errors.New("a restart by a rollout ignores it")
		}
		if err != nil && v.value != "" {
			d.warn(v.origin, "%v", err)
		}
	}
	r.Warnings = d.Warnings
	return r, errors.Join(d.errs...)
}

func (d *decoder) check(v variable) []string {
	argv, warning, err := ParseCheck(v.value)
	if err != nil {
		d.fail(v.origin, "%w", err)
	} else if warning != "" {
		d.warn(v.origin, "%s", warning)
	}
	return argv
}

// RestartVariables returns the variables of locksmithctl that lock-restart@ gets for a unit, as NAME=value. An error means that
// a check may be lost; it comes with what could be read.
func RestartVariables(root, unit string) (variables, warnings []string, err error) {
	var d decoder
	for _, v := range d.restartVariables(root, unit) {
		variables = append(variables, v.name+"="+v.value)
	}
	return variables, d.Warnings, errors.Join(d.errs...)
}

// ControlVariables returns the variables of locksmithctl in one file of a unit, as NAME=value. A file that cannot be read has none.
func ControlVariables(path string) (variables []string) {
	found := map[string]variable{}
	new(decoder).restartFile(path, found)
	for _, v := range found {
		variables = append(variables, v.name+"="+v.value)
	}
	return variables
}

// restartVariables reads the files for both spellings of a service; that of unit wins.
func (d *decoder) restartVariables(root, unit string) []variable {
	last := map[string]variable{}
	shared := filepath.Join(root, unitVariables)
	text, _ := readEnvFile(shared) // Load reports what is wrong with this file
	for _, s := range parseEnvFile(text) {
		if slices.Contains(restartKeys, s.controlKey()) {
			last[s.controlKey()] = s.controlVariable(shared)
		}
	}
	dir, short := filepath.Dir(shared), strings.TrimSuffix(unit, ".service")
	defaults, own := map[string]variable{}, map[string]variable{}
	d.restartFile(filepath.Join(dir, "restart.env"), defaults)
	spellings := slices.DeleteFunc([]string{short, unitname.Full(unit)}, func(s string) bool { return s == unit })
	for _, spelling := range append(spellings, unit) {
		d.restartFile(filepath.Join(dir, "restart-"+spelling+".env"), own)
	}
	maps.Copy(last, defaults)
	maps.Copy(last, own)

	isFine := func(name string) bool { return isEnvFile(name) || !strings.Contains(name, short) }
	d.Warnings = append(d.Warnings, setting.Unread(dir, envFiles, isFine, nil)...)
	return slices.SortedFunc(maps.Values(last), func(a, b variable) int { return strings.Compare(a.name, b.name) })
}

var (
	// controlName matches a variable of locksmithctl.
	controlName = lazyRegexp(`^` + controlPrefix + `[\w-]+$`)
	// innerAssignment finds one that has become part of another statement, but not of a comment there.
	innerAssignment = lazyRegexp(`(` + controlPrefix + `\w+)[ \t]*=|(?:^|\s)#.*|\n\s*;.*`)
	// firstWord divides a statement in any syntax into a name and a value.
	firstWord = lazyRegexp(`(?s)^\W*(?:export\s+)?([\w-]*)[\s:=]*(.*)`)
	// likeCheck finds misspellings of CHECK, and other words for it.
	likeCheck = lazyRegexp(`C[HEAC]{1,4}K|CHEC|HECK|HEALTH|PROBE|TEST|VERIFY|EXEC|COMMAND|CMD`)
)

// controlKey returns the variable of locksmithctl that s sets, without its prefix, or "".
func (s statement) controlKey() string {
	if !s.assigns || !controlName().MatchString(s.name) {
		return ""
	}
	_, key := splitVariable(s.name)
	return key
}

func (s statement) controlVariable(path string) variable {
	return variable{controlPrefix + s.controlKey(), s.value, s.name + " in " + at(path, s.line)}
}

// restartFile adds the variables of one file to found, by their keys. Once only systemd read these files, which skips what it does not
// understand. So a mistake is a warning, unless it drops a check.
func (d *decoder) restartFile(path string, found map[string]variable) {
	text, err := readEnvFile(path)
	if err != nil {
		d.errs = append(d.errs, err)
	}
	statements := parseEnvFile(text)
	hasCheck := slices.ContainsFunc(statements, func(s statement) bool { return s.controlKey() == "CHECK" && s.value != "" })
	for _, s := range statements {
		d.judgeName(at(path, s.line), s, hasCheck)
		d.judgeValue(at(path, s.line), s)
		if key := s.controlKey(); key != "" {
			switch before, again := found[key]; {
			case !again, before.value == s.value:
			case key == "CHECK" && before.value != "":
				d.fail(at(path, s.line), `it would drop %s: remove one, or join them as in [/bin/sh, -c, "a && b"]`, before.origin)
			default:
				d.warn(at(path, s.line), "it overrides %s", before.origin)
			}
			found[key] = s.controlVariable(path)
		}
	}
}

// judgeName reports a statement that sets nothing of locksmithctl, but seems meant to. If its file has a check, names without a
// prefix may be for that program.
func (d *decoder) judgeName(origin string, s statement, hasCheck bool) {
	words := firstWord().FindStringSubmatch(s.text) // it matches every text
	name, value := words[1], strings.Trim(words[2], "\"' \t\n")
	prefix, key := splitVariable(name)
	_, notNumber := input.DurationIn(value, time.Second)
	isOfAgent := settingsByVariable[name] != ""
	mayBeCheck := likeCheck().MatchString(key) && value != "" && notNumber != nil && !isOfAgent
	isAssignment := s.assigns && s.name == name
	switch {
	case s.controlKey() == "CHECK":
	case mayBeCheck && (prefix != "" || key == "CHECK" && isAssignment && !hasCheck):
		d.fail(origin, "this line with %s is no setting, so its check would not run: write %sCHECK=command", name, controlPrefix)
	case s.controlKey() != "":
	case !isAssignment:
		d.warn(origin, ignoredLine)
	case isOfAgent:
	case prefix != "", slices.Contains(restartKeys, key), settingsByVariable[variablePrefix+key] != "":
		d.warn(origin, wrongPrefix, name, controlPrefix+key)
	case mayBeCheck && !hasCheck:
		d.warn(origin, wrongPrefix, name, controlPrefix+"CHECK")
	}
}

// judgeValue reports an open quote, and the settings that a statement has swallowed.
func (d *decoder) judgeValue(origin string, s statement) {
	if s.openQuote != 0 {
		d.warn(origin, "the quote %c is not closed, so the value is the rest of the file", s.openQuote)
	}
	for _, inner := range innerAssignment().FindAllStringSubmatch(firstWord().FindStringSubmatch(s.text)[2], -1) {
		if lost := inner[1]; lost == controlPrefix+"CHECK" {
			d.fail(origin, notSetHere, lost)
		} else if lost != "" {
			d.warn(origin, notSetHere, lost)
		}
	}
}
