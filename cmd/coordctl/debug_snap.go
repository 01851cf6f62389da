package main

import (
	"fmt"

	"github.com/spf13/pflag"

	"github.com/coordd/coordd/coordd/datatool"
)

func debugSnapCommand(f *pflag.FlagSet) command {
	dir := bindDataDir(f)
	return command{
		use:   "snap",
		short: "Show the store, and the snapshots received from the leader",
		long: `Show the files in member/snap and check them for damage. The files are:

  - the current store
  - snapshots received from the leader, which replace it
  - remains of interrupted transfers, which the member deletes when it starts`,
		example: `  coordctl debug snap --data-dir /var/lib/coordd`,
		offline: true,
		formats: recordFormats,
		run: func(r request) error {
			return dir.ReadSnapFiles(func(file datatool.SnapFile) { r.record(file, "%s", snapFileLine(file)) })
		},
	}
}

func snapFileLine(f datatool.SnapFile) string {
	text := fmt.Sprintf("%s  %s  %s", f.Name, humanBytes(f.Size), f.Is)
	if f.Index > 0 {
		text += fmt.Sprintf(", up to entry %d of term %d", f.Index, f.Term)
	}
	if f.Unsound != "" {
		text += ": UNSOUND: " + f.Unsound
	}
	return text
}
