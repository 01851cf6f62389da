package config

import (
	"fmt"
	"slices"

	"github.com/coordd/coordd/locksmith/internal/pipeline/rules"
	"github.com/coordd/coordd/locksmith/setting"
)

// Commands says how locksmithctl takes this machine down.
type Commands struct {
	// Obey lists the rules that stop 'locksmithctl reboot', `lock` and `restart`, which otherwise only warn of them. These
	// rules also hold with `--force`. `all` stands for all such rules.
	Obey []string `yaml:"obey"`
}

const allRules = "all"

// Obeyed returns the rules that Obey names.
func (c *Commands) Obeyed() []rules.Rule {
	return slices.DeleteFunc(rules.Waived(), func(rule rules.Rule) bool {
		return !slices.Contains(c.Obey, allRules) && !slices.Contains(c.Obey, string(rule))
	})
}

func (c *Commands) validate(f *setting.Errors) {
	for i, name := range c.Obey {
		isKnown := name == allRules || slices.Contains(rules.Waived(), rules.Rule(name))
		f.If(!isKnown, fmt.Sprintf("commands.obey[%d]", i), "%q must be %s, or one of %v", name, allRules, rules.Waived())
	}
}
