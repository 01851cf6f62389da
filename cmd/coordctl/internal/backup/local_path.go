package backup

import (
	"strings"

	"github.com/coordd/coordd/cmd/coordctl/internal/cli"
	"github.com/coordd/coordd/cmd/coordctl/internal/exit"
)

var (
	backupDirectory = cli.OneNonEmpty("the directory of the backup").Checking(requireLocalPath)
	oneFile         = cli.OneNonEmpty("a file name").Checking(requireLocalPath)
)

// requireLocalPath refuses s3://bucket/x and host:/x. They are also valid relative paths, so a backup that is meant to leave
// the machine would stay on it.
func requireLocalPath(path string) error {
	place, _, isRemote := strings.Cut(path, ":/")
	isDrive := len(place) == 1 // as in C:/backup
	if !isRemote || isDrive || strings.ContainsAny(place, `/\`) {
		return nil
	}

	// A URL can contain a password, so the message has only its beginning.
	return exit.BadArguments("%q is no local path, and coordctl keeps backups only in local files. To copy them to another site, "+
		"see docs/guides/lost-site.md. For a local directory of that name, write %q", place+":/…", "./"+place+":/…")
}
