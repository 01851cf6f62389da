package config

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"github.com/coordd/coordd/recipes/credentials"
	"github.com/coordd/coordd/recipes/input"
)

// Input has the sources for Load.
type Input struct {
	Root    string     // replaces /, for tests; empty: /
	File    string     // read instead of the file and the drop-ins, like LOCKSMITHD_CONFIG; empty: read those
	Environ []string   // NAME=value
	Flags   []Override // from the command line, in order
}

// HasOverrides reports whether a flag or a variable gives a setting, or names the file.
func (in Input) HasOverrides() bool {
	isSet := func(assignment string) bool {
		name, value, _ := strings.Cut(assignment, "=")
		return value != "" && (name == variableConfig || settingsByVariable[name] != "")
	}
	return in.File != "" || len(in.Flags) > 0 || slices.ContainsFunc(in.Environ, isSet)
}

// ForReload returns the sources for later calls of Load. It leaves out the variables that systemd has copied from
// the unit's file into the environment: they would override later changes of that file.
func (in Input) ForReload() Input {
	ofUnit := new(decoder).readVariables(in.Root, unitVariables)
	in.Environ = slices.DeleteFunc(slices.Clone(in.Environ), func(assignment string) bool {
		return slices.ContainsFunc(ofUnit, func(v variable) bool { return assignment == v.name+"="+v.value })
	})
	return in
}

// Override is one setting as text.
type Override struct {
	Setting string // such as store.endpoints
	Value   string // lists: [YAML], or texts separated by commas
	Origin  string // for operators, such as --endpoints
}

// Loaded is a valid configuration, with the origin of its settings.
type Loaded struct {
	Config   Config
	Origins  map[string]string // where each setting that is not the default was set, such as /etc/…/locksmithd.yaml:3
	Files    []string          // the files that were read, in order
	Warnings []string          // for operators; they do not stop the agent
	Dropped  []string          // those of Warnings that name a list which a later source has replaced

	Forbidden string // a file of variables that this user may not read; "": there is none
}

// Load reads all sources. The error joins all errors in them.
func Load(in Input) (*Loaded, error) {
	d := &decoder{Loaded: Loaded{Origins: map[string]string{}}}
	d.Config.Defaults()
	layers := d.variables(&in)
	named := ""
	for _, v := range slices.Concat(layers...) {
		if v.name == variableConfig {
			named = cmp.Or(v.value, named)
		}
	}
	paths := []string{cmp.Or(in.File, named)}
	if paths[0] == "" {
		paths = d.files(in.Root)
		d.Warnings = append(d.Warnings, unreadVariables(&in)...)
	}
	for _, path := range paths {
		data, err := input.ReadRegularFile(path, input.MaxTextBytes)
		switch {
		case err != nil:
			d.fail("config", "%w", err)
		case len(data) == 0: // on purpose, or because a disk was full
			d.Warnings = append(d.Warnings, path+" is empty and hides files of the same name in other directories")
		default:
			d.Files = append(d.Files, path)
			d.file(path, data)
			d.rememberLists()
		}
	}
	for _, variables := range layers {
		d.layer(d.withoutExcluded(variables, in.Flags))
		d.rememberLists()
	}
	d.forgetListsOfImage(layers)
	d.checkCoreOSWindow()
	d.flags(in.Flags)
	d.completeStore(in.Root)
	d.listenToEngine(in.Root)
	if _, said := d.Origins["blockers.quorum"]; d.Config.Strategy == StrategyReboot && !said {
		d.Config.Blockers.Quorum = false // a machine that takes no slot needs no store
	}
	d.validate()
	d.checkEphemeralStage()
	if err := errors.Join(d.errs...); err != nil {
		return nil, err
	}
	if err := d.checkDropped(); err != nil { // only now: a list that could not be read has lost its entries too
		return nil, err
	}
	maps.DeleteFunc(d.Origins, func(name, _ string) bool { return strings.Contains(name, "[") }) // a list is one setting
	d.warnOfDoubts()
	d.warnOfIgnored()
	d.warnOfSecrets()
	d.warnOfWebhook()
	return &d.Loaded, nil
}

// checkEphemeralStage refuses a stage for an ephemeral machine. That includes stage 0: it is the default, but somebody who
// writes it wants a canary.
func (d *decoder) checkEphemeralStage() {
	if origin, hasStage := d.Origins["machine.stage"]; hasStage && d.Config.Machine.Ephemeral {
		d.fail(origin, "machine.stage: a machine with machine.ephemeral (%s) is in the last stage: remove one of the two", d.Origins["machine.ephemeral"])
	}
}

// validate adds to each error where the setting was set. A setting that could not be read has its default value, so
// validate skips errors about it.
func (d *decoder) validate() {
	err := d.Config.Validate()
	if err == nil {
		return
	}
	for text := range strings.SplitSeq(err.Error(), "\n") { // one error per line
		if slices.ContainsFunc(strings.Fields(text), d.isUnread) {
			continue
		}
		setting, _, _ := strings.Cut(text, ": ")
		if origin := d.findOrigin(setting); origin != "" {
			text = origin + ": " + text
		}
		d.errs = append(d.errs, errors.New(text))
	}
}

// isUnread reports whether a word of an error names a setting that could not be read, or a part of one.
func (d *decoder) isUnread(word string) bool {
	return slices.ContainsFunc(d.unread, func(setting string) bool {
		rest, ok := strings.CutPrefix(word, setting)
		return ok && (rest == "" || strings.ContainsRune(".[:,", rune(rest[0])))
	})
}

// findOrigin returns where a setting was set, or else the list or block that contains it. "" is a default.
func (d *decoder) findOrigin(setting string) string {
	for setting != "" {
		if origin, ok := d.Origins[setting]; ok {
			return origin
		}
		setting = setting[:max(0, strings.LastIndexAny(setting, ".["))]
	}
	return ""
}

func (d *decoder) warnOfSecrets() {
	store := &d.Config.Store
	if store.PasswordFile != "" && readableByOthers(store.PasswordFile) {
		d.Warnings = append(d.Warnings, fmt.Sprintf("store.password_file: %s can be read by every user: chmod o-r it", store.PasswordFile))
	}
	if password := filepath.Join(store.Credentials, credentials.PasswordFile); store.Credentials != "" && readableByOthers(password) {
		d.Warnings = append(d.Warnings, fmt.Sprintf("store.credentials: %s can be read by every user: chmod o-r it", password))
	}
	if path := d.fileOf("store.password"); store.Password != "" && readableByOthers(path) {
		d.Warnings = append(d.Warnings, fmt.Sprintf("store.password: %s can be read by every user: chmod o-r it, or use store.password_file", path))
	}
}

// fileOf returns the file that has a setting: its origin without the line. It is "" for an origin without a line.
func (d *decoder) fileOf(name string) string {
	origin := d.Origins[name]
	return origin[:max(strings.LastIndex(origin, ":"), 0)]
}
