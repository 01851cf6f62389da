package bus

import (
	"context"
	"fmt"

	"github.com/godbus/dbus/v5"
)

// Definition is what the unit file and the drop-ins of a service say about its processes.
type Definition struct {
	Commands         [][]string // of ExecStart= and of the settings that run before and after it; variables are not expanded
	Environment      []string   // KEY=value
	EnvironmentFiles []EnvironmentFile
	Dependencies     []string // the units that start with it
	Dependents       []string // the units that restart with it
	HasOwnView       bool     // it has a network, mounts or credentials that other services lack
}

// EnvironmentFile is a value of EnvironmentFile=.
type EnvironmentFile struct {
	Pattern    string
	IsOptional bool
}

// execCommand is an element of ExecStart and similar properties.
type execCommand struct {
	Path                                       string
	Argv                                       []string
	IgnoresFailure                             bool
	Start, StartMonotonic, Exit, ExitMonotonic uint64
	PID                                        uint32
	Code, Status                               int32
}

// Definition reads the definition of a service. A setting that this version of systemd lacks counts as empty.
func (Systemd) Definition(ctx context.Context, name string) (Definition, error) {
	all, err := unitProperties(ctx, name, nil)
	if err != nil {
		return Definition{}, err
	}
	var d Definition
	d.Environment, _ = all["Environment"].Value().([]string)
	for _, key := range []string{"Requires", "Wants", "BindsTo"} {
		units, _ := all[key].Value().([]string)
		d.Dependencies = append(d.Dependencies, units...)
	}
	for _, key := range []string{"RequiredBy", "RequisiteOf", "BoundBy", "ConsistsOf"} {
		units, _ := all[key].Value().([]string)
		d.Dependents = append(d.Dependents, units...)
	}
	network, _ := all["NetworkNamespacePath"].Value().(string)
	d.HasOwnView = network != ""
	for _, key := range []string{"BindPaths", "BindReadOnlyPaths", "LoadCredential", "LoadCredentialEncrypted"} {
		if entries, _ := all[key].Value().([][]any); len(entries) > 0 {
			d.HasOwnView = true
		}
	}
	if d.EnvironmentFiles, err = optionalList[EnvironmentFile](all, "EnvironmentFiles"); err != nil {
		return Definition{}, err
	}
	for _, key := range []string{"ExecCondition", "ExecStartPre", "ExecStart", "ExecStartPost", "ExecStop", "ExecStopPost"} {
		commands, err := optionalList[execCommand](all, key)
		if err != nil {
			return Definition{}, err
		}
		for _, command := range commands {
			d.Commands = append(d.Commands, command.Argv)
		}
	}
	return d, nil
}

func optionalList[T any](properties map[string]dbus.Variant, key string) ([]T, error) {
	var list []T
	if value, ok := properties[key]; ok {
		if err := value.Store(&list); err != nil {
			return nil, fmt.Errorf("property %s: %w", key, err)
		}
	}
	return list, nil
}
