package config

import (
	"cmp"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/doctable"
)

// TestReference describes each setting by the comment of its field, which begins with the field's name and a verb.
func TestReference(t *testing.T) {
	const page = "../../docs/reference/settings.md"
	r := reference{t: t, comments: map[string]string{}}
	for pkg, files := range map[string]string{"config": "*.go", "window": "../internal/window/config.go"} {
		for _, d := range doctable.Declarations(t, files) {
			r.comments[pkg+"."+d.Name] = d.Comment
		}
	}
	var defaults Config
	defaults.Defaults()
	doctable.Check(t, page, "the agent's settings", r.sections(reflect.ValueOf(defaults)))

	rows := doctable.Header("Flag", "Variable", "Setting")
	for _, a := range Aliases {
		rows = append(rows, doctable.Row(doctable.Code("--"+a.Name), doctable.Code(Variable(a.Name)), doctable.Code(a.Setting)))
	}
	doctable.Check(t, page, "the agent's short names", rows)
}

type reference struct {
	t        *testing.T
	comments map[string]string // by package.Type.Field
}

// sections returns a table of the settings at the top level, and then one for each block.
func (r reference) sections(config reflect.Value) []string {
	header := doctable.Header("Setting", "Default", "What it does")
	top, blocks := slices.Concat([]string{"### Settings at the top level", ""}, header), []string{}
	for field, value := range config.Fields() {
		rows := r.rows("", config.Type(), field, value)
		if value.Kind() != reflect.Struct || field.Anonymous {
			top = append(top, rows...)
			continue
		}
		name := field.Tag.Get("yaml")
		intro := "The block `" + name + "` " + doctable.Text(r.comment(config.Type(), field))
		blocks = slices.Concat(blocks, []string{"", "### " + name, "", intro, ""}, header, rows)
	}
	return append(top, blocks...)
}

// rows returns the row of a setting, or the rows of all settings in a block. The items of a list follow its own row.
func (r reference) rows(prefix string, of reflect.Type, field reflect.StructField, value reflect.Value) (rows []string) {
	name := prefix + field.Tag.Get("yaml")
	row := func(value string) {
		rows = append(rows, doctable.Row(doctable.Code(name), value, doctable.Sentence(r.comment(of, field))))
	}
	switch {
	case field.Anonymous:
	case value.Kind() == reflect.Struct:
		if prefix != "" {
			row("")
		}
		prefix = name + "."
	case value.Kind() == reflect.Slice && value.Type().Elem().Kind() == reflect.Struct:
		row(asTyped(value))
		prefix, value = name+"[].", reflect.Zero(value.Type().Elem())
	default:
		row(asTyped(value))
		return rows
	}
	for inner, v := range value.Fields() {
		if inner.IsExported() {
			rows = append(rows, r.rows(prefix, value.Type(), inner, v)...)
		}
	}
	return rows
}

// comment returns the comment of a field, without the name that begins it.
func (r reference) comment(of reflect.Type, field reflect.StructField) string {
	key := of.String() + "." + field.Name
	text, ok := strings.CutPrefix(r.comments[key], field.Name+" ")
	if !ok {
		r.t.Errorf("the comment of %s goes into the manual: write whole sentences that begin with its name and a verb", key)
	}
	return text
}

// asTyped returns a value as one would write it in the file.
func asTyped(value reflect.Value) string {
	if d, ok := value.Interface().(time.Duration); ok {
		return doctable.Code(strings.Replace(d.String(), "m0s", "m", 1))
	}
	if value.Kind() == reflect.Slice && value.Len() == 0 {
		return "empty"
	}
	return cmp.Or(doctable.Code(fmt.Sprint(value.Interface())), "empty")
}
