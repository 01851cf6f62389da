package main

import (
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/pflag"

	"github.com/coordd/coordd/recipes/input"
)

// yamlValue is the value of a flag that also accepts YAML's spellings of a boolean. An empty value stands for the default
// where it has no meaning of its own, and so does 0 where etcd takes it for that.
type yamlValue struct {
	pflag.Value
	flag *pflag.Flag
}

func (v *yamlValue) Set(text string) error {
	zeroIsDefault := []string{"auth-token-ttl", "bcrypt-cost", "compaction-batch-limit", "max-concurrent-streams", "snapshot-catchup-entries"}
	switch {
	case v.Type() == "bool":
		text = yamlWord(text)
	case text == "0" && slices.Contains(zeroIsDefault, v.flag.Name):
		text = ""
	}
	hasMeaning := v.Type() == "list" || v.flag.Name == "initial-cluster-token"
	if text == "" && !hasMeaning {
		text = v.flag.DefValue
	}
	return v.Value.Set(text)
}

// yamlWord returns true, false or an empty text for the spellings of a boolean and of null, in YAML and in Go. It returns
// other texts as they are.
func yamlWord(text string) string {
	if slices.Contains([]string{"", "~", "null"}, strings.ToLower(strings.TrimSpace(text))) {
		return ""
	}
	if b, err := input.Bool(text); err == nil {
		return strconv.FormatBool(b)
	}
	return text
}
