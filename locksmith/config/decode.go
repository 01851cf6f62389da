package config

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"

	"go.yaml.in/yaml/v3"

	"github.com/coordd/coordd/locksmith/internal/host/unitname"
	"github.com/coordd/coordd/locksmith/setting"
	"github.com/coordd/coordd/recipes/input"
)

// decoder writes settings into a configuration and records where each one was
// set.
type decoder struct {
	Loaded                 // Origins also has the elements of lists, and their keys
	start, length variable // of CoreOS's window; zero: not set

	origin  func(*yaml.Node) string // in the current source: a file, a variable or a flag
	grows   string                  // the list to which a repeated flag appends
	inFlags bool                    // the current source is the command line

	written []writtenList // as they were after each source

	errs   []error
	unread []string // settings whose value could not be read
}

func (d *decoder) fail(origin, format string, args ...any) {
	d.errs = append(d.errs, fmt.Errorf("%s: %w", origin, fmt.Errorf(format, args...)))
}

// warn adds a warning, unless it is there already.
func (d *decoder) warn(origin, format string, args ...any) {
	if text := origin + ": " + fmt.Sprintf(format, args...); !slices.Contains(d.Warnings, text) {
		d.Warnings = append(d.Warnings, text)
	}
}

func at(file string, line int) string { return file + ":" + strconv.Itoa(line) }

func (d *decoder) file(name string, data []byte) {
	d.origin = func(n *yaml.Node) string { return at(name, n.Line) }
	top, err := parseYAML(data)
	switch {
	case err != nil:
		origin, text := name, err.Error()
		var line int
		if n, _ := fmt.Sscanf(text, "line %d: ", &line); n == 1 {
			origin = at(name, line)
			_, text, _ = strings.Cut(text, ": ")
		}

		if hidden := setting.HiddenIn(string(data)); hidden != nil { // it may be the cause, and the parser does not name it
			text = fmt.Sprintf("%s; %v", text, hidden)
		}
		d.fail(origin, "%s", text)
	case top == nil:
	case top.Kind != yaml.MappingNode:
		d.fail(d.origin(top), "%w", unexpected(top, "settings such as poll: 5s"))
	default:
		d.value("", top, reflect.ValueOf(&d.Config).Elem())
	}
}

// unexpected returns the error for a node of the wrong kind. A hidden character is the likelier cause, if it has one.
func unexpected(n *yaml.Node, want string) error {
	if err := input.Hidden(n.Value); err != nil {
		return err
	}
	return fmt.Errorf("expected %s", want)
}

// parseYAML reads one document and returns nil if it is empty. It rejects
// aliases: a few of them can expand one line to gigabytes.
func parseYAML(data []byte) (*yaml.Node, error) {
	decoder := yaml.NewDecoder(bytes.NewReader(data))
	var document, second yaml.Node
	switch err := decoder.Decode(&document); {
	case errors.Is(err, io.EOF):
		return nil, nil
	case err != nil:
		return nil, errors.New(strings.TrimPrefix(setting.ExplainYAMLError(err).Error(), "yaml: "))
	}
	if err := decoder.Decode(&second); !errors.Is(err, io.EOF) {
		return nil, errors.New("only one YAML document is allowed")
	}
	if err := checkNoTags(data); err != nil {
		return nil, err
	}

	top := document.Content[0]
	if isNull(top) {
		return nil, nil
	}
	return top, checkNoAliases(top)
}

// checkNoTags refuses a valid document that has a tag. The parser leaves no trace of the tag "!", so it would turn the script
// "! test -e FILE" into its opposite. But YAML allows an @ wherever a ! is only text, and nowhere that a tag can begin.
// So the document has a tag if it is no longer valid with @ in place of !.
func checkNoTags(data []byte) error {
	err := yaml.Unmarshal(bytes.ReplaceAll(data, []byte("!"), []byte("@")), new(yaml.Node))
	if err == nil {
		return nil
	}

	line := 1
	_, _ = fmt.Sscanf(err.Error(), "yaml: line %d:", &line) // the parser does not name the first line

	// The error quotes nothing, because the value may be a password.
	return fmt.Errorf("line %d: tags are not allowed: quote a value that begins with an exclamation mark", line)
}

func isNull(n *yaml.Node) bool { return n.Kind == yaml.ScalarNode && n.ShortTag() == "!!null" }

func checkNoAliases(n *yaml.Node) error {
	if n.Kind == yaml.AliasNode || n.Anchor != "" {
		return fmt.Errorf("line %d: anchors and aliases are not allowed", n.Line)
	}
	for _, inner := range n.Content {
		if err := checkNoAliases(inner); err != nil {
			return err
		}
	}
	return nil
}

// value writes n into v, the value of a setting. The library's own decoding would not do: it reads 010 as 8, y as
// true and a missing value as none, and its errors name types of Go and no setting.
func (d *decoder) value(name string, n *yaml.Node, v reflect.Value) {
	var err error
	switch {
	case v.Kind() == reflect.Struct:
		err = d.block(name, n, v)
	case isNull(n) && v.Kind() == reflect.Bool:
		err = errors.New("it has no value; write true or false")
	case isNull(n): // ambiguous: a list might be meant to be empty
		err = errors.New(`it has no value; write [] for an empty list and "" for an empty text`)
	case v.Kind() == reflect.Slice:
		err = d.list(name, n, v)
	case n.Kind == yaml.SequenceNode && patternSettings().MatchString(name):
		err = alternatives(name, n, v)
	default:
		err = scalar(name, n, v)
	}
	if err != nil {
		d.unreadable(n, name, err)
	} else if v.Kind() != reflect.Struct {
		d.Origins[name] = d.origin(n)
	}
}

func (d *decoder) unreadable(n *yaml.Node, name string, err error) {
	d.unread = append(d.unread, name)
	d.fail(d.origin(n), "%s: %w", name, err)
}

// block writes each setting of a block. A block whose settings are all
// commented out changes nothing.
func (d *decoder) block(name string, n *yaml.Node, v reflect.Value) error {
	if n.Kind != yaml.MappingNode && !isNull(n) {
		return unexpected(n, "a block of settings")
	}
	keys, values := fields(v)
	seen := map[string]int{}
	for pair := range slices.Chunk(n.Content, 2) {
		key := pair[0]
		inner := strings.TrimPrefix(name+"."+key.Value, ".")
		switch i, hidden := slices.Index(keys, key.Value), input.Hidden(key.Value); {
		case hidden != nil:
			d.unreadable(key, strings.TrimPrefix(name+"."+strconv.Quote(key.Value), "."), hidden)
		case seen[key.Value] != 0:
			d.unreadable(key, inner, fmt.Errorf("it is set twice; the first is in line %d", seen[key.Value]))
		case i < 0:
			d.unreadable(key, inner, fmt.Errorf("there is no such setting; valid here: %s", strings.Join(keys, ", ")))
		default:
			d.value(inner, pair[1], values[i])
			if d.Origins[inner] != "" {
				d.Origins[inner] = d.origin(key) // use the key, because a list begins below it
			}
		}
		seen[key.Value] = cmp.Or(seen[key.Value], key.Line)
	}
	return nil
}

// list replaces the current list, unless a repeated flag appends to it.
func (d *decoder) list(name string, n *yaml.Node, v reflect.Value) error {
	if n.Kind == yaml.ScalarNode && wordLists().MatchString(name) && n.Value != "" && input.Hidden(n.Value) == nil {
		n = listNode(splitList(name, n.Value), n.Line)
	}
	if n.Kind != yaml.SequenceNode {
		return unexpected(n, "a list such as [one, two]")
	}
	if name != d.grows {
		v.SetZero()
		d.forgetElements(name)
	}
	for _, element := range n.Content {
		inner := fmt.Sprintf("%s[%d]", name, v.Len())
		v.Set(reflect.Append(v, reflect.Zero(v.Type().Elem())))
		d.Origins[inner] = d.origin(element)
		if isNull(element) {
			d.unreadable(element, inner, errors.New("it has no value"))
		} else {
			d.value(inner, element, v.Index(v.Len()-1))
		}
	}
	return nil
}

func (d *decoder) forgetElements(list string) {
	maps.DeleteFunc(d.Origins, func(name, _ string) bool { return strings.HasPrefix(name, list+"[") })
}

// wordLists matches the lists that may be written as one text in a file too.
var wordLists = lazyRegexp(`^(store\.endpoints|health\.(units|ignore_units|tcp)|rollouts\.restart|silence\.matchers)$|\.days$`)

// splitList returns the items of a list that is written as one text.
func splitList(name, text string) []string {
	switch {
	case strings.HasSuffix(name, ".days"), name == "kubernetes.blocking_pods", name == "silence.matchers": // an item has commas and spaces of its own
		return []string{text}
	case wordLists().MatchString(name):
		return input.Words(text)
	}
	return input.List(text)
}

func listNode(texts []string, line int) *yaml.Node {
	list := &yaml.Node{Kind: yaml.SequenceNode, Line: line}
	for _, text := range texts {
		item := textNode(text)
		item.Line = line
		list.Content = append(list.Content, item)
	}
	return list
}

// alternatives sets a pattern that matches each item of a list.
func alternatives(name string, list *yaml.Node, v reflect.Value) error {
	if len(list.Content) == 0 {
		return errors.New(`the list is empty: name alerts, or write "" for no pattern`)
	}
	var items []string
	for _, n := range list.Content {
		if err := scalar(name, n, v); err != nil {
			return err
		}
		items = append(items, v.String())
	}
	v.SetString(strings.Join(items, "|"))
	return nil
}

// unitSettings matches the settings that name a unit.
var unitSettings = lazyRegexp(`^(health\.(ignore_)?units|rollouts\.restart)\[|^rollouts\.update$`)

// scalar parses n into v, or leaves v as it is.
func scalar(name string, n *yaml.Node, v reflect.Value) error {
	text, hidden := cleanValue(name, n.Value)
	if unitSettings().MatchString(name) {
		text = unitname.Complete(text)
	}
	var err error
	read, want := any(text), "a text"
	switch v.Interface().(type) {
	case time.Duration:
		want = "a duration such as 30s or 1h30m"
		read, err = input.Signed(text, input.Duration)
	case int:
		want = "a whole number"
		read, err = input.Signed(text, input.Count)
	case bool:
		want = "true or false"
		read, err = input.Bool(text)
	}
	switch {
	case n.Kind == yaml.MappingNode && len(n.Content) > 0 && n.Content[0].Kind == yaml.MappingNode:
		return errors.New("{{ … }} is a variable that nothing has replaced: write its value")
	case n.Kind != yaml.ScalarNode:
		return fmt.Errorf("expected %s, not a list or a block", want)
	case hidden != nil:
		return hidden
	case err != nil:
		return err
	case v.CanInt() && v.OverflowInt(reflect.ValueOf(read).Int()):
		return fmt.Errorf("%q is too large", text)
	}
	v.Set(reflect.ValueOf(read).Convert(v.Type()))
	return nil
}

// freeText matches the settings that can have several lines: two texts, and the arguments of programs.
var freeText = lazyRegexp(`^blockers\.users\.message$|\.contains$|(command|\])\[[1-9]\d*\]$`)

// cleanValue returns what a person meant by a value, or an error that names a hidden character in it.
func cleanValue(name, text string) (string, error) {
	switch {
	case name == "store.password":
		return input.Exact(text)
	case freeText().MatchString(name):
		return strings.TrimFunc(text, func(r rune) bool { return r > unicode.MaxASCII && input.Hidden(string(r)) != nil }), nil
	}
	return input.Clean(text)
}

// fields returns the keys of a block, and their values.
func fields(block reflect.Value) (keys []string, values []reflect.Value) {
	for _, f := range reflect.VisibleFields(block.Type()) {
		if !f.Anonymous {
			keys, values = append(keys, f.Tag.Get("yaml")), append(values, block.FieldByIndex(f.Index))
		}
	}
	return keys, values
}

// Settings returns the names of all settings, in the order of the file. A list
// is one setting.
func Settings() []string {
	names, _ := settingsOf(reflect.ValueOf(Config{}), "")
	return names
}

func settingsOf(v reflect.Value, name string) (names []string, values []reflect.Value) {
	if v.Kind() != reflect.Struct {
		return []string{name[1:]}, []reflect.Value{v}
	}
	keys, inner := fields(v)
	for i, key := range keys {
		n, v := settingsOf(inner[i], name+"."+key)
		names, values = append(names, n...), append(values, v...)
	}
	return names, values
}
