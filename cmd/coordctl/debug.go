package main

import (
	"errors"
	"fmt"

	"github.com/spf13/pflag"

	"github.com/coordd/coordd/coordd/datatool"
	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/kvcore/backend"
)

var debugCommand = command{
	use:   "debug <command>",
	short: "Show the contents of a data directory without a server",
	long: `Show the contents of a member's data directory without a server. These commands change nothing and repair nothing. Stop
the member first, or use a copy of its directory or a backup.

The output has one line per record, or with --write-out json one JSON object per line, for less, grep and jq.`,
	example: `  coordctl debug wal --data-dir /var/lib/coordd | tail
  coordctl debug db backup.db --key /config/
  coordctl debug hash backup.db`,
	sub: []command{withFlags(debugWALCommand), withFlags(debugDBCommand), withFlags(debugSnapCommand), withFlags(debugHashCommand)},
}

// bindDataDir adds the flag that selects a member's data directory.
func bindDataDir(f *pflag.FlagSet) *datatool.DataDir {
	dir := new(datatool.DataDir)
	f.StringVar(&dir.Data, "data-dir", "default.coordd", "the member's data directory")
	return dir
}

func bindWALDir(f *pflag.FlagSet, dir *datatool.DataDir) {
	f.StringVar(&dir.WAL, "wal-dir", "", "the log's directory, if it is not in the data directory")
}

var optionalFile = between(0, 1, "at most one file name")

// openForReading opens the file that the argument names, a store or a backup, or without one the store in dir.
func openForReading(r request, dir *datatool.DataDir) (backend.Backend, error) {
	path := dir.DatabaseFile()
	if len(r.args) > 0 {
		path = r.args[0]
	} else {
		r.noteAgeOfFiles(dir)
	}
	b, err := backend.OpenBoltReadOnly(path)
	if errors.Is(err, backend.ErrInUse) {
		return nil, fmt.Errorf("%w: stop the member, or use a backup", err)
	}
	return b, err
}

func debugHashCommand(f *pflag.FlagSet) command {
	dir := bindDataDir(f)
	rev := f.Int64("rev", 0, "last revision to hash; 0 means the current one")
	return command{
		use:   "hash [FILE]",
		short: "Hash the keys and their history in a store or backup",
		long: `Hash the keys and their history in a backup, or in the store in --data-dir. The result equals that of endpoint hashkv and
etcdutl hashkv if the data, the revision and the last compaction are the same. This needs as much memory for the index
of the keys as a member.`,
		example: `  coordctl debug hash backup.db
  coordctl debug hash --data-dir /var/lib/coordd --rev 1200`,
		offline: true,
		formats: tableFormats,
		args:    optionalFile,
		ask: func(r request) (result, error) {
			b, err := openForReading(r, dir)
			if err != nil {
				return result{}, err
			}
			store, err := kvcore.Open(b, kvcore.Defaults())
			if err != nil {
				return result{}, errors.Join(err, b.Close())
			}
			h, err := store.HashKV(*rev)
			shown := struct { // with etcdutl's names
				Hash            uint32 `json:"hash"`
				HashRevision    int64  `json:"hashRevision"`
				CompactRevision int64  `json:"compactRevision"`
			}{h.Hash, h.HashRevision, h.CompactRevision}
			return result{json: shown, text: func(t *text) {
				t.table("hash", "hash revision", "compact revision")
				t.rowAndLine(h.Hash, h.HashRevision, h.CompactRevision)
				t.field("Hash", h.Hash)
				t.field("Hash revision", h.HashRevision)
				t.field("Compact revision", h.CompactRevision)
			}}, errors.Join(err, store.Close())
		},
	}
}
