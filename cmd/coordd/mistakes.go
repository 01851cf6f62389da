package main

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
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
	mistakes := append(notedMistakes(), overriddenDataDirs(flags.Lookup("data-dir"))...)
	overlooked := append(cfg.overlookedData(flags.Lookup("data-dir")), cfg.emptyJoin(flags.Lookup("join"))...)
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

// emptyJoin returns a mistake if the list of machines is given but empty, as by a template with an unset variable. Each machine
// with those settings would found a cluster of its own.
func (cfg *settings) emptyJoin(join *pflag.Flag) (mistakes []string) {
	where := environment.EmptyIn(join)
	hasOtherList := cfg.InitialCluster != "" || len(cfg.Observe) > 0
	if where == "" || hasOtherList {
		return nil
	}
	return []string{"--join is empty in " + where + ": list the machines of the cluster, or remove the setting for a single member"}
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
// finds the mistakes in the file, and leaves them in a note for the member to judge.
func newNoteMistakesCommand() *cobra.Command {
	return &cobra.Command{
		Use:    "__note-mistakes FILE",
		Hidden: true,
		Args:   cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			var settings []string
			for _, prefix := range variablePrefixes {
				settings = append(settings, variables.Of(cmd.Root().Flags(), prefix)...)
			}
			unknown := variables.CheckFile(args[0], settings)
			return noteMistakes(errors.Join(unknown, config.CheckFileName(args[0], os.Environ())))
		},
	}
}

// notePath returns the path of the note in the unit's RuntimeDirectory=, or "" without such a directory.
func notePath() string {
	dirs := filepath.SplitList(os.Getenv("RUNTIME_DIRECTORY"))
	if len(dirs) == 0 {
		return ""
	}
	return filepath.Join(dirs[0], "mistakes-in-settings")
}

// noteMistakes replaces the note. mistakes has one in each line, or is nil.
func noteMistakes(mistakes error) error {
	path := notePath()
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

// notedMistakes returns the mistakes in the note.
func notedMistakes() []string {
	note, _ := input.ReadRegularFile(notePath(), input.MaxTextBytes) // without mistakes there is no note
	return strings.FieldsFunc(string(note), func(r rune) bool { return r == '\n' })
}
