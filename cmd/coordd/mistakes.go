package main

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/coordd/coordd/cmd/internal/environment"
	"github.com/coordd/coordd/cmd/internal/variables"
	"github.com/coordd/coordd/locksmith/config"
	"github.com/coordd/coordd/recipes/input"
)

// A mistake is a setting that was written, but has no effect: a misspelled COORDD_JOIN, or a data directory that another one
// overrides. A member without data would then serve an empty store of its own, so it does not start. A member with data only
// warns, because a stale line must not keep a whole cluster down after a power cut. Data that a member would overlook stops it
// in the same way.

// checkMistakes fails if a member without data has mistakes in its settings. Call it before anything creates data.
func (cfg *settings) checkMistakes(flags *pflag.FlagSet, log *slog.Logger) error {
	mistakes := append(misspelledVariables(flags), overriddenDataDirs(flags.Lookup("data-dir"))...)
	overlooked := append(cfg.overlookedData(flags.Lookup("data-dir")), cfg.overlookedCluster(flags.Lookup("join"))...)
	if len(mistakes)+len(overlooked) == 0 {
		return nil
	}

	hasData, err := cfg.HasData()
	if err != nil {
		return err
	}
	if !hasData {
		return fmt.Errorf("this member has no data yet, and does not start with a mistake in its setup: %s", strings.Join(append(mistakes, overlooked...), "; "))
	}

	for _, mistake := range mistakes { // the others do not matter to a member with data
		log.Warn("a setting has no effect; this member starts only because it has data", "mistake", mistake)
	}
	return nil
}

// misspelledVariables returns the mistakes in the unit's file, and those in the rest of the environment.
func misspelledVariables(flags *pflag.FlagSet) []string {
	mistakes := readNote(mistakesNote)
	err := variables.CheckEnvironment(os.Environ(), memberVariables(flags))
	if err == nil {
		return mistakes
	}

	for mistake := range strings.SplitSeq(err.Error(), "\n") {
		isFromFile := slices.ContainsFunc(mistakes, func(noted string) bool { return strings.HasSuffix(noted, ": "+mistake) })
		if !isFromFile {
			mistakes = append(mistakes, "in the environment, "+mistake)
		}
	}
	return mistakes
}

// overlookedCluster returns the signs that a member which would found a store of its own was meant for a cluster: a list of
// machines that is empty, as from a template with an unset variable, or that is where nothing reads it.
func (cfg *settings) overlookedCluster(join *pflag.Flag) (mistakes []string) {
	if where := environment.EmptyIn(join); where != "" {
		mistakes = append(mistakes, "--join is empty in "+where+": list the machines of the cluster, or remove the setting for a single member")
	} else if len(cfg.Join) > 0 {
		return nil
	}

	if cfg.InitialCluster != "" || len(cfg.Observe) > 0 {
		return nil
	}
	return append(mistakes, readNote(clusterNote)...)
}

// clusterSetting matches the start of a line up to the value of join or initial-cluster, written as a variable, a flag or a key.
// An empty value, as in etcd's sample file, does not match.
var clusterSetting = regexp.MustCompile(`(?im)^(?:[ \t]*[^#;\s][^#\n]*?[ \t"'={,]|[ \t"']*)` + // no comment
	`(?:(?:-*|coordd_|etcd_)(?:join|initial[-_]cluster)["']?[ \t]*[=:]|--(?:join|initial-cluster)[ \t])` +
	`(?:[ \t"']*[^\s"'#]|\s*\n[ \t]+[^\s#]|\s*\n- )`) // in YAML, the value can be on the next line

// clusterSettings returns an error for each file beside envFile, and for that file, if it lists the machines of a cluster. The
// errors quote nothing, because these files have secrets.
func clusterSettings(envFile string) error {
	dir := filepath.Dir(envFile)
	entries, _ := os.ReadDir(dir) // without the directory there are no settings

	var errs []error
	for _, e := range entries {
		path := filepath.Join(dir, e.Name())
		text, _ := input.ReadRegularFile(path, input.MaxTextBytes) // what is large, or no regular file, has no settings
		if clusterSetting.Match(input.DecodeBOM(text)) {
			errs = append(errs, fmt.Errorf("%s sets join or initial-cluster without effect, so this member would found a store of its own: "+
				"write COORDD_JOIN= or COORDD_INITIAL_CLUSTER= in %s, or name a YAML file there with COORDD_CONFIG_FILE=. "+
				"For a single member, remove the setting, or move its file out of %s", path, envFile, dir))
		}
	}
	return errors.Join(errs...)
}

// convertFirst comes before all other advice, because etcd cannot start on a directory that was handed over to coordd's user.
const convertFirst = "If etcd wrote the data, convert it first: see docs/guides/move-from-etcd.md. "

// overlookedData returns a mistake for each place where people leave data that the member does not read.
func (cfg *settings) overlookedData(dataDir *pflag.Flag) (mistakes []string) {
	if cfg.DataDir != "" && environment.Origin(dataDir) == "" { // who gives the flag means it
		return nil
	}
	if len(cfg.Observe) > 0 { // an observer founds no store
		return nil
	}

	if nested := cfg.NestedData(); len(nested) > 0 {
		mistakes = append(mistakes, fmt.Sprintf("there is data in %s, which is one level too deep. "+convertFirst+
			"If it is this member's, move its subdirectory 'member' up into %[2]s. To start without it, move it out of %[2]s",
			strings.Join(nested, " and "), filepath.Dir(nested[0])))
	}

	ofEtcd := cmp.Or(cfg.Name, "default") + ".etcd"
	if cfg.DataDir == "" && mayHaveMember(ofEtcd) {
		mistakes = append(mistakes, fmt.Sprintf("no data directory is set, and coordd does not read etcd's default, %s. "+convertFirst+
			"Otherwise, or to start without that data, choose a directory with --data-dir or COORDD_DATA_DIR", ofEtcd))
	}
	return mistakes
}

// mayHaveMember reports whether a directory has the data of a member, or is closed to this user, as etcd's directories usually are.
func mayHaveMember(dir string) bool {
	if _, err := os.Stat(dir); err != nil {
		return false
	}
	_, err := os.Stat(filepath.Join(dir, "member"))
	return err == nil || errors.Is(err, fs.ErrPermission)
}

// overriddenDataDirs returns a mistake for each variable or file that names another data directory than the one in effect.
// coordd.service always sets COORDD_DATA_DIR, which overrides the settings that people bring from etcd.
func overriddenDataDirs(dataDir *pflag.Flag) (mistakes []string) {
	winner, used := environment.Origin(dataDir), dataDir.Value.String()
	if winner == "" { // who gives the flag means it
		return nil
	}

	for _, loser := range environment.Overridden(dataDir) {
		if isSameDir(loser.Value, used) {
			continue
		}
		mistakes = append(mistakes, fmt.Sprintf("%[1]s names the data directory %[2]s, but %[3]s overrides it with %[4]s. "+
			convertFirst+"To use %[4]s, remove the other setting. If %[2]s is for coordd, set COORDD_DATA_DIR=%[5]s; "+
			"for coordd.service, do that in /etc/coordd/coordd.env, and add the directory to ReadWritePaths=",
			loser.By, loser.Value, winner, used, input.ShellWord(loser.Value)))
	}
	return mistakes
}

// isSameDir reports whether two paths lead to one directory, which need not exist yet.
func isSameDir(a, b string) bool {
	infoA, errA := os.Stat(a)
	infoB, errB := os.Stat(b)
	if errA == nil && errB == nil {
		return os.SameFile(infoA, infoB)
	}

	a, errA = filepath.Abs(a)
	b, errB = filepath.Abs(b)
	return errors.Join(errA, errB) == nil && a == b
}

// newNoteMistakesCommand returns the hidden command that coordd.service runs as root before the member. The member may not be
// able to read its file of variables, and only the member knows its flags and so whether it has data. Therefore this command
// finds the mistakes in the files, and leaves them in notes for the member to judge.
func newNoteMistakesCommand() *cobra.Command {
	return &cobra.Command{
		Use:    "__note-mistakes FILE",
		Hidden: true,
		Args:   cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			unknown := variables.CheckFile(args[0], memberVariables(cmd.Root().Flags()))
			misnamed := config.CheckFileName(args[0], os.Environ())
			return errors.Join(writeNote(mistakesNote, errors.Join(unknown, misnamed)), writeNote(clusterNote, clusterSettings(args[0])))
		},
	}
}

// The names of the notes.
const (
	mistakesNote = "mistakes-in-settings"
	clusterNote  = "cluster-settings" // mistakes only if the member knows of no cluster
)

// notePath returns the path of a note in the unit's RuntimeDirectory=, or "" without such a directory.
func notePath(name string) string {
	dirs := filepath.SplitList(os.Getenv("RUNTIME_DIRECTORY"))
	if len(dirs) == 0 {
		return ""
	}
	return filepath.Join(dirs[0], name)
}

// writeNote replaces a note. mistakes has one in each line, or is nil.
func writeNote(name string, mistakes error) error {
	path := notePath(name)
	if path == "" { // the journal gets them instead
		return mistakes
	}
	if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if mistakes == nil {
		return nil
	}

	// The directory belongs to the member's user, so root must not follow a link in it.
	note, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o644)
	if err != nil {
		return errors.Join(mistakes, err)
	}
	_, err = note.WriteString(mistakes.Error())
	return errors.Join(err, note.Chmod(0o644), note.Close()) // the unit's umask would hide it from the member
}

// readNote returns the mistakes in a note.
func readNote(name string) []string {
	note, _ := input.ReadRegularFile(notePath(name), input.MaxTextBytes) // without mistakes there is no note
	return strings.FieldsFunc(string(note), func(r rune) bool { return r == '\n' })
}
