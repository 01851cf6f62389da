package restart

import (
	"context"
	"fmt"
	"path"
	"strings"

	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/locksmith/slots"
)

// The instances of a template, such as ceph-mon@a.service and ceph-mon@b.service, take turns. Each has its own group,
// with its own limit. So a restart checks the other instances once it has its slot, and yields to
// older slots. Of two slots, the holder of the younger always sees the older.

// TemplateOf returns the template of an instance, such as ceph-mon@.service, or "" for another unit. It also maps the
// group of an instance to that of its template.
func TemplateOf(unit string) string {
	name, instance, isInstance := strings.Cut(unit, "@")
	if !isInstance {
		return ""
	}
	return name + "@" + path.Ext(instance)
}

const maxInstancesShown = 5

// otherInstances returns which instances of the template come first, or "" if they leave room for this one.
func (c *Config) otherInstances(ctx context.Context) (string, error) {
	if c.Template == nil {
		return "", nil
	}
	holders, err := c.Group.AllHolders(ctx)
	if err != nil {
		return "", err
	}
	var own *slots.Record
	for i, r := range holders {
		if r.Group == c.Group.Name() && r.ID == c.ID {
			own = &holders[i]
		}
	}
	var older []string
	isAlone := true // the queue of its own group orders the restarts of one instance
	for _, r := range holders {
		isInstance := TemplateOf(r.Group) == c.Template.Name()
		if isInstance && (own == nil || r.Fence < own.Fence) {
			older = append(older, describe(r)+" (group "+r.Group+")")
			isAlone = isAlone && r.Group == c.Group.Name()
		}
	}
	if isAlone {
		return "", nil
	}
	limit, err := c.instanceLimit(ctx)
	if err != nil || len(older) < limit {
		return "", err
	}
	return fmt.Sprintf("instances of %s take turns: %s", TemplateOf(c.Unit), line.Few(older, "; ", maxInstancesShown)), nil
}

// instanceLimit returns how many instances may be down: the limit of the template's group or, if none is set, that of
// this instance.
func (c *Config) instanceLimit(ctx context.Context) (int, error) {
	template, err := c.Template.Terms(ctx)
	if err != nil {
		return 0, err
	}
	own, err := c.Group.Terms(ctx)
	return template.Policy.MaxOr(own.Policy.MaxOr(slots.DefaultMax)), err
}
