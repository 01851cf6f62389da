package config

import (
	"cmp"
	"encoding/json"
	"io"
	"net/url"
	"strings"

	"go.yaml.in/yaml/v3"
)

// WriteYAML writes the configuration as a file, with the origin of each setting in
// a comment. Secrets are hidden.
func (l *Loaded) WriteYAML(w io.Writer) error {
	n := l.node()
	l.comment(n, "")
	encoder := yaml.NewEncoder(w)
	encoder.SetIndent(2)
	return encoder.Encode(n)
}

// WriteJSON writes an object with the configuration, in the form of the file, and
// the origin of each setting that is not the default.
func (l *Loaded) WriteJSON(w io.Writer) error {
	var settings any
	if err := l.node().Decode(&settings); err != nil {
		return err
	}
	encoder := json.NewEncoder(w)
	encoder.SetIndent("", "  ")
	return encoder.Encode(map[string]any{"config": settings, "origins": l.Origins})
}

func (l *Loaded) node() *yaml.Node {
	n := &yaml.Node{}
	_ = n.Encode(&l.Config) // every configuration can be encoded
	redact(n)
	return n
}

func redact(n *yaml.Node) {
	if n.Kind == yaml.ScalarNode && strings.Contains(n.Value, "://") && strings.Contains(n.Value, "@") {
		if u, err := url.Parse(n.Value); err != nil {
			n.Value = "(hidden)"
		} else if u.User != nil {
			n.Value = u.Redacted()
		}
	}
	for _, inner := range n.Content {
		redact(inner)
	}
}

// comment adds the origin of each setting as a comment: after the value or, for
// a list of several lines, after the key.
func (l *Loaded) comment(n *yaml.Node, prefix string) {
	for i := 0; i+1 < len(n.Content); i += 2 {
		key, value := n.Content[i], n.Content[i+1]
		setting := prefix + key.Value
		if value.Kind == yaml.MappingNode {
			l.comment(value, setting+".")
			continue
		}
		if value.Kind == yaml.SequenceNode && len(value.Content) > 0 {
			value = key
		}
		value.LineComment = cmp.Or(l.Origins[setting], "default")
	}
}
