package main

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/pflag"
	"go.yaml.in/yaml/v3"
	k8syaml "sigs.k8s.io/yaml"
)

// surprises collects what a valid file of settings means, as in etcd, although its author hardly meant it.
type surprises struct {
	flags    *pflag.FlagSet
	warnings []string
	err      error // a number has two readings
}

func surprisesIn(text string, flags *pflag.FlagSet) (warnings []string, err error) {
	s, decoder := &surprises{flags: flags}, yaml.NewDecoder(strings.NewReader(text))
	for isFirst := true; ; isFirst = false {
		var document yaml.Node
		if decoder.Decode(&document) != nil || len(document.Content) == 0 {
			return s.warnings, s.err
		}
		if settings := document.Content[0]; isFirst {
			s.addBlock(settings, "")
		} else if len(settings.Content) > 0 {
			s.warnings = append(s.warnings, fmt.Sprintf("the settings from line %d on are ignored: remove the --- before them", settings.Line))
		}
	}
}

func (s *surprises) addBlock(settings *yaml.Node, block string) {
	for pair := range slices.Chunk(settings.Content, 2) {
		key, value := pair[0].Value, pair[len(pair)-1]
		if value.Kind == yaml.MappingNode {
			s.addBlock(value, block+key+".")
		} else if f := s.flags.Lookup(flagOf(block, key)); f != nil {
			for _, one := range append([]*yaml.Node{value}, value.Content...) { // the latter of a list
				s.addValue(block+key, f, one)
			}
		}
	}
}

// addValue notes an unquoted value that YAML turns into another text or number.
func (s *surprises) addValue(key string, f *pflag.Flag, value *yaml.Node) {
	if value.Kind != yaml.ScalarNode || value.Style != 0 {
		return
	}
	read, err := k8syaml.YAMLToJSON([]byte(value.Value))
	if err != nil || slices.Contains([]string{"null", value.Value}, string(read)) || read[0] == '"' {
		return
	}
	isName := f.Name != "auto-compaction-retention" && slices.Contains([]string{"string", "list"}, f.Value.Type())
	switch {
	case !isName && regexp.MustCompile(`^[1-9]\d{0,2}\.\d{3}$`).MatchString(value.Value):
		s.err = fmt.Errorf("%s: %s can mean %s or %s: write one of those", key, value.Value, read, strings.ReplaceAll(value.Value, ".", ""))
	case isName, regexp.MustCompile(`^0\d`).MatchString(value.Value):
		s.warnings = append(s.warnings, fmt.Sprintf("%s: %s is read as %s; write that, or put the value in quotes", key, value.Value, read))
	}
}
