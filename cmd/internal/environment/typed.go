package environment

import (
	"errors"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/coordd/coordd/recipes/human"
	"github.com/coordd/coordd/recipes/input"
)

// typedValue is the value of a flag that a person typed or copied, on the command line, in the environment or in a file.
// It reads the text with package input, and hands it to pflag in the one spelling that pflag cannot misread.
type typedValue struct {
	pflag.Value
	name string
	cmd  *cobra.Command

	isBlank bool          // the last text was, although the value may now be a default
	written []writtenList // for WarnOfDropped
}

// readAsTyped makes flags take what people type. It leaves out keys, text for operators and secrets. pflag's errors would
// show a secret, so programs check those when they use them.
func readAsTyped(cmd *cobra.Command, flags *pflag.FlagSet) {
	flags.VisitAll(func(f *pflag.Flag) {
		isFree := slices.Contains([]string{"prefix", "dest-prefix", "namespace", "reason", "check", "user", "etcd-username", "dest-user", "auth-jwt-token"}, f.Name)
		_, isDone := f.Value.(*typedValue)
		if !isFree && !isDone && !strings.Contains(f.Name, "password") && !slices.Contains([]string{"func", "etcd"}, f.Value.Type()) {
			f.Value = &typedValue{Value: f.Value, name: f.Name, cmd: cmd}
		}
	})
}

func (v *typedValue) Set(text string) error {
	v.isBlank = strings.TrimSpace(text) == ""
	if v.isList() && text != "" && text != "[]" {
		if text = v.list(text); text == "" { // an empty list often means all
			return errors.New("the list has no items")
		}
	}
	clean, err := input.Exact(text)
	if err != nil || clean != text {
		if _, missing := os.Lstat(text); missing == nil { // a file has this very name
			return v.Value.Set(text)
		}
	}
	if err != nil {
		return err
	}
	v.remember(clean, "the command line")      // only there can a later call replace this value
	if clean == "" && v.Value.Set("") == nil { // a program may take it for the default
		return nil
	}
	switch v.Type() {
	case "bool":
		return v.setBool(clean)
	case "duration":
		return v.setDuration(clean)
	case "int", "int32", "int64", "uint", "uint32", "uint64":
		return v.setNumber(clean)
	}
	if slices.Contains(nameFlags, v.name) {
		v.warn(input.CheckLiteral(clean))
	}
	return v.Value.Set(clean)
}

// nameFlags take any text, so a comment or a variable in one would go unnoticed.
var nameFlags = []string{"name", "data-dir", "wal-dir", "initial-cluster-token", "lock", "zone", "member", "role", "kernel"}

func (v *typedValue) warn(err error) {
	if err != nil {
		fmt.Fprintf(v.cmd.ErrOrStderr(), "Warning: --%s: %v\n", v.name, err)
	}
}

// wordsPattern matches the names of lists whose items have no spaces.
var wordsPattern = regexp.MustCompile(`(^|-)(endpoints?|urls|hosts|hostname|whitelist|join|observe|cors|suites|groups|addr)$`)

func (v *typedValue) isList() bool {
	return v.Type() == "stringSlice" || v.Type() == "list" || strings.HasSuffix(v.name, "-urls")
}

// list returns a list with only commas between its items.
func (v *typedValue) list(text string) string {
	items := input.List(text)
	if wordsPattern.MatchString(v.name) && !strings.Contains(text, "unix") { // the path of a socket may have spaces
		items = input.Words(text)
	}
	return strings.Join(items, ",")
}

func (v *typedValue) setBool(text string) error {
	if v.Value.Set(text) == nil { // it may know more spellings
		return nil
	}
	b, err := input.Bool(text)
	if err != nil {
		return err
	}
	return v.Value.Set(strconv.FormatBool(b))
}

func (v *typedValue) setDuration(text string) error {
	d, err := input.Signed(text, input.Duration)
	if err != nil {
		return err
	}
	if _, err := input.Signed(text, input.UnambiguousDuration); err != nil {
		v.warn(fmt.Errorf("it is read as %v, but %w", human.Duration(d), err))
	}
	return v.Value.Set(d.String())
}

// etcdCommands are the commands whose numbers etcd, etcdctl or etcdutl read too. For those, a leading zero means octal.
var etcdCommands = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`^coordd|^coordctl( get| watch| lock| make-mirror| endpoint hashkv| snapshot restore)?$`)
})

func (v *typedValue) setNumber(text string) error {
	parse := input.Count
	switch {
	case strings.HasSuffix(v.name, "-bytes"):
		parse = input.Size
	case v.name == "ttl":
		parse = input.Seconds
	}
	n, err := input.Signed(text, parse)
	if _, notDecimal := strconv.ParseUint(text, 10, 64); err != nil && notDecimal == nil && v.Type() == "uint64" {
		return v.Value.Set(strings.TrimLeft(text, "0")) // beyond int64
	}
	if err != nil {
		return err
	}
	if octal, err := strconv.ParseInt(text, 0, 64); err == nil && octal != n && etcdCommands().MatchString(v.cmd.CommandPath()) {
		v.warn(fmt.Errorf("%s is octal, as in etcd, and means %d: for %d, leave out the leading zero", text, octal, n))
		n = octal
	}
	switch err := v.Value.Set(strconv.FormatInt(n, 10)); {
	case err == nil:
		return nil
	case n < 0:
		return errors.New("give a whole number, 0 or larger")
	}
	return errors.New("it is too large")
}
