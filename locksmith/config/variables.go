package config

import (
	"cmp"
	"reflect"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/coordd/coordd/locksmith/internal/host/command"
	"github.com/coordd/coordd/locksmith/internal/window"
	"github.com/coordd/coordd/recipes/input"
)

const (
	variablePrefix = "LOCKSMITHD_"
	variableConfig = "LOCKSMITHD_CONFIG"
)

// Variable returns the environment variable of a setting: store.ca_file is LOCKSMITHD_STORE_CA_FILE.
func Variable(setting string) string {
	return variablePrefix + strings.ToUpper(strings.NewReplacer(".", "_", "-", "_").Replace(setting))
}

// The start and the length of the one window that CoreOS supports. They are not separate settings.
const (
	coreOSStart  = "LOCKSMITHD_REBOOT_WINDOW_START"
	coreOSLength = "LOCKSMITHD_REBOOT_WINDOW_LENGTH"
)

// Alias is a short name of a common setting. Some are older than the file of settings. endpoint is the flag --endpoint
// and the variable LOCKSMITHD_ENDPOINT.
type Alias struct{ Name, Setting, Help string }

// Aliases are all short names.
var Aliases = []Alias{
	{"endpoint", "store.endpoints", "URLs of the store's members, separated by commas"},
	{"endpoints", "store.endpoints", "the same"},
	{"group", "machine.group", "group of machines that share slots"},
	{"machine-id", "machine.id", "id of this machine"},
	{"machine-id-file", "machine.id_file", "file with the id of this machine"},
	{"boot-id-file", "machine.boot_id_file", "file whose content changes with every boot"},
	{"zone", "machine.zone", "failure domain of this machine, such as its rack"},
	{"strategy", "strategy", "etcd-lock, reboot or off"},
	{"sentinel-file", "triggers.sentinel_file", "file that requests a reboot while it exists; something must delete it during the reboot"},
	{"reason", "reboot.reason", "reason of the reboot, shown to users"},
	{"reboot-command", "reboot.command", "command that reboots the machine instead of logind; split at spaces"},
	{"poll", "poll", "time between two checks of the machine"},
	{"back-off", "reboot.back_off", "time to wait after a failed reboot"},
	{"etcd-cafile", "store.ca_file", "PEM file of the CAs that signed the store's certificates"},
	{"etcd-certfile", "store.cert_file", "PEM file of this machine's certificate"},
	{"etcd-keyfile", "store.key_file", "PEM file of this machine's key"},
	{"etcd-username", "store.username", "user of the store"},
	{"etcd-password", "store.password", "password of the user; ps shows it, so prefer store.password_file"},
}

// settingsByVariable maps variables to settings, or to the parts of CoreOS's window. The names that begin with REBOOT_
// are those of CoreOS and Flatcar.
var settingsByVariable = func() map[string]string {
	all := map[string]string{
		coreOSStart: coreOSStart, "REBOOT_WINDOW_START": coreOSStart,
		coreOSLength: coreOSLength, "REBOOT_WINDOW_LENGTH": coreOSLength,
		"REBOOT_STRATEGY": "strategy",
	}
	for _, s := range Aliases {
		all[Variable(s.Name)] = s.Setting
	}
	for _, setting := range Settings() {
		all[Variable(setting)] = setting
	}
	return all
}()

// otherVariables are accepted, but set no setting.
var otherVariables = []string{variableConfig, "LOCKSMITHD_DEBUG", "LOCKSMITHD_VERSION"}

// IsVariable reports whether the agent accepts a variable.
func IsVariable(name string) bool {
	return settingsByVariable[name] != "" || slices.Contains(otherVariables, name)
}

// variables returns our variables: one layer for each file, and the environment as the last. An empty variable counts as
// not set.
func (d *decoder) variables(in *Input) (layers [][]variable) {
	for _, name := range updateConfs {
		layers = append(layers, d.readVariables(in.Root, name))
	}
	layers = append(layers, d.readVariables(in.Root, unitVariables))
	ofUnit := map[string]string{} // systemd puts these into the environment; the file gives a more exact origin
	for _, v := range layers[len(layers)-1] {
		ofUnit[v.name] = v.value
	}
	var environment []variable
	for _, assignment := range in.Environ {
		name, value, ok := strings.Cut(assignment, "=")
		if was, same := ofUnit[name]; ok && isOurs(name) && !(same && was == value) {
			environment = append(environment, variable{name, value, "environment variable " + name})
		}
	}
	layers = append(layers, environment)
	for _, layer := range layers {
		for i := range layer {
			if clean, err := input.Exact(layer[i].value); err == nil { // otherwise the setting is refused
				layer[i].value = clean
			}
		}
	}
	return layers
}

var ofKubernetes = lazyRegexp(`^(LOCKSMITHD|REBOOT)_(PORT|SERVICE_)`)

// layer applies the variables of one file or of the environment. Two names of the same setting must agree. An unknown
// variable is an error, because it may be misspelt.
func (d *decoder) layer(variables []variable) {
	chosen := map[string]variable{}
	for _, v := range variables {
		setting := settingsByVariable[v.name]
		before, again := chosen[setting]
		switch {
		case v.value == "", slices.Contains(otherVariables, v.name):
		case setting == "" && ofKubernetes().MatchString(v.name):
			d.Warnings = append(d.Warnings, v.origin+" is ignored: it looks like a service variable of Kubernetes")
		case setting == "":
			d.fail(v.origin, "there is no such setting")
		case !again || before.value == v.value:
			chosen[setting] = v
		case before.name != v.name:
			d.fail(v.origin, "it is %q, but %s is %q: remove one", v.value, before.origin, before.value)
		case protectingSettings().MatchString(setting): // each line is a source, so that checkDropped compares them
			d.override(Override{setting, before.value, before.origin})
			d.rememberLists()
			chosen[setting] = v
		default:
			d.Warnings = append(d.Warnings, v.origin+" overrides "+before.origin)
			chosen[setting] = v
		}
	}
	d.coreOSWindow(chosen)
	for _, setting := range Settings() {
		if v, ok := chosen[setting]; ok {
			d.override(Override{setting, v.value, v.origin})
		}
	}
}

// coreOSWindow replaces the windows with the one from CoreOS's variables. Its start and length may be in different
// files.
func (d *decoder) coreOSWindow(chosen map[string]variable) {
	start, length := cmp.Or(chosen[coreOSStart], d.start), cmp.Or(chosen[coreOSLength], d.length)
	isChanged := start != d.start || length != d.length
	d.start, d.length = start, length
	if !isChanged || start.value == "" || length.value == "" {
		return
	}
	if v, ok := chosen["windows"]; ok {
		d.fail(v.origin, "%s also sets a window: remove one", start.origin)
		return
	}
	w, err := window.ParseCoreOS(start.value, length.value)
	if err != nil {
		d.fail(start.origin, "%w", err)
		return
	}
	d.Config.Windows = []window.Window{w}
	d.forgetElements("windows")
	d.Origins["windows"] = start.origin
	d.Origins["windows[0].length"] = length.origin
}

func (d *decoder) checkCoreOSWindow() {
	const both = "%s is missing: a window needs both"
	if d.start.value != "" && d.length.value == "" {
		d.fail(d.start.origin, both, coreOSLength)
	}
	if d.length.value != "" && d.start.value == "" {
		d.fail(d.length.origin, both, coreOSStart)
	}
}

// flags applies the command line. If a setting is repeated, the last value counts. A repeated list grows, except for a
// command, which is one value.
func (d *decoder) flags(overrides []Override) {
	d.inFlags = true
	given := map[string]bool{}
	for _, o := range overrides {
		if given[o.Setting] && !strings.HasSuffix(o.Setting, "command") {
			d.grows = o.Setting
		}
		d.override(o)
		d.rememberLists()
		given[o.Setting] = true
	}
}

// override applies one setting that is given as text. A list is [YAML], or texts separated by commas; a command is
// split at spaces, without a shell. Lists of blocks and of commands must be YAML.
func (d *decoder) override(o Override) {
	names, values := settingsOf(reflect.ValueOf(&d.Config).Elem(), "")
	if !slices.Contains(names, o.Setting) {
		d.fail(o.Origin, "%s: there is no such setting", o.Setting)
		return
	}
	v, n := values[slices.Index(names, o.Setting)], textNode(o.Value)
	switch isList := v.Kind() == reflect.Slice; {
	case isList && v.Type().Elem().Kind() == reflect.String && !strings.HasPrefix(strings.TrimSpace(o.Value), "["):
		texts := splitList(o.Setting, o.Value)
		if strings.HasSuffix(o.Setting, "command") {
			texts = strings.Fields(o.Value)
			switch shell := command.ShellInLine(o.Value); {
			case shell == nil:
			case d.inFlags, dropsCheck(o.Setting, shell):
				d.fail(o.Origin, "%s: %w", o.Setting, shell)
				return
			default: // earlier releases accepted it
				d.warn(o.Origin, "%s: %v", o.Setting, shell)
			}
		}
		n = listNode(texts, 0)
	case isList:
		var err error
		if n, err = parseYAML([]byte(o.Value)); err != nil {
			d.fail(o.Origin, "%s: %w", o.Setting, err)
			return
		}
		n = cmp.Or(n, &yaml.Node{Kind: yaml.SequenceNode})
	}
	d.origin = func(*yaml.Node) string { return o.Origin }
	d.value(o.Setting, n, v)
}

func textNode(text string) *yaml.Node {
	return &yaml.Node{Kind: yaml.ScalarNode, Tag: "!!str", Value: text}
}
