package config

import (
	"regexp"
	"sync"
)

// lazyRegexp compiles an expression at its first use. coordctl links this package, and starts twice for each lock.
func lazyRegexp(expression string) func() *regexp.Regexp {
	return sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(expression) })
}
