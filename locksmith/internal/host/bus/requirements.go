package bus

import (
	"context"
	"slices"
)

// Requirements returns the units whose restart may restart this one: itself, its sockets, and all that it requires, also
// indirectly.
func (Systemd) Requirements(ctx context.Context, unit string) ([]string, error) {
	found := []string{unit}
	for i := 0; i < len(found); i++ {
		var requires, requisite, bindsTo, partOf, triggeredBy []string
		_, err := unitProperties(ctx, found[i], map[string]any{
			"Requires": &requires, "Requisite": &requisite, "BindsTo": &bindsTo, "PartOf": &partOf, "TriggeredBy": &triggeredBy,
		})
		if err != nil {
			return nil, err
		}
		for _, name := range slices.Concat(requires, requisite, bindsTo, partOf, triggeredBy) {
			if !slices.Contains(found, name) {
				found = append(found, name)
			}
		}
	}
	return found, nil
}
