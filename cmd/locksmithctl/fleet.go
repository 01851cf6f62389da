package main

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"math"
	"os"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/coordd/coordd/locksmith/setting"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/recipes/input"
)

const (
	maxFleetMachines = 10_000

	fleetExample = "write a line such as this one for each: - {id: a1, zone: a}"
)

func readFleet(in io.Reader, name, group string) ([]slots.Request, error) {
	if name != "-" {
		f, err := os.Open(name)
		if err != nil {
			return nil, err
		}
		defer f.Close()
		in = f
	}
	machines, err := parseFleet(in, group)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	return machines, nil
}

// parseFleet reads YAML or JSON. Texts stay as they are written: a rack 1.10 is not 1.1, and a rack no is not false.
func parseFleet(in io.Reader, group string) ([]slots.Request, error) {
	text, err := io.ReadAll(input.Limit(in, input.MaxListBytes))
	if err != nil {
		return nil, err
	}
	machines, err := decodeFleet(text, group)
	if hidden := setting.HiddenIn(string(text)); err != nil && hidden != nil { // it may be the cause
		err = fmt.Errorf("%w; %w", err, hidden)
	}
	return machines, err
}

func decodeFleet(text []byte, group string) (machines []slots.Request, err error) {
	var document yaml.Node
	if err := yaml.Unmarshal(text, &document); err != nil {
		return nil, plainYAMLError(err)
	}
	if len(document.Content) == 0 || document.Content[0].Kind != yaml.SequenceNode || len(document.Content[0].Content) == 0 {
		return nil, errors.New("it lists no machines; " + fleetExample)
	}
	list := document.Content[0].Content
	if len(list) > maxFleetMachines {
		return nil, fmt.Errorf("%d machines are too many, at most %d are allowed", len(list), maxFleetMachines)
	}
	known := map[string]bool{}
	for _, n := range list {
		r, err := decodeMachine(n)
		if err != nil {
			return nil, err
		}
		if known[r.ID] {
			return nil, fmt.Errorf("line %d: machine %q occurs twice", n.Line, r.ID)
		}
		known[r.ID], r.Group = true, group
		machines = append(machines, r)
	}
	return machines, nil
}

func decodeMachine(n *yaml.Node) (r slots.Request, err error) {
	var fields map[string]yaml.Node
	if err := n.Decode(&fields); err != nil { // it merges the fields of <<
		return r, plainYAMLError(err)
	}
	for _, key := range slices.Sorted(maps.Keys(fields)) {
		value := fields[key]
		if err := setField(&r, key, &value); err != nil {
			return r, fmt.Errorf("line %d: %.40q: %w", value.Line, key, err)
		}
	}
	if err := r.Check(); err != nil {
		return r, fmt.Errorf("line %d: %w", n.Line, err)
	}
	return r, nil
}

func setField(r *slots.Request, key string, value *yaml.Node) (err error) {
	text := map[string]*string{"id": &r.ID, "hostname": &r.Hostname, "zone": &r.Zone, "member": &r.Member, "group": &r.Group}[key]
	number := map[string]*int{"stage": &r.Stage, "priority": &r.Priority}[key]
	if value.Alias != nil {
		value = value.Alias
	}
	switch {
	case text == nil && number == nil:
		return errors.New("there is no such field; valid are id, hostname, zone, stage, priority and member")
	case value.Kind != yaml.ScalarNode:
		return errors.New("expected one value, not a list or a block")
	case value.ShortTag() == "!!null":
	case text != nil:
		*text, err = input.Clean(value.Value)
	default:
		var n int64
		n, err = input.Count(value.Value)
		*number = int(min(n, math.MaxInt32)) // Check refuses that
	}
	return err
}

// plainYAMLError returns an error of the YAML library in one line, without its headings and the names of types.
func plainYAMLError(err error) error {
	if several, ok := errors.AsType[*yaml.TypeError](err); ok {
		text, _, namesTypes := strings.Cut(several.Errors[0], "cannot unmarshal")
		if namesTypes {
			text += "this is no machine; " + fleetExample
		}
		return errors.New(text)
	}
	return errors.New(strings.TrimPrefix(err.Error(), "yaml: "))
}
