package backup

import (
	"errors"
	"fmt"

	"github.com/spf13/pflag"

	"github.com/coordd/coordd/cmd/coordctl/internal/cli"
	"github.com/coordd/coordd/cmd/coordctl/internal/freshness"
	"github.com/coordd/coordd/cmd/coordctl/internal/output"
	"github.com/coordd/coordd/coordd/datatool"
	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/kvcore/backend"
)

var debugCommand = cli.Command{
	Use:   "debug <command>",
	Short: "Show the contents of a data directory without a server",
	Long: `Show the contents of a member's data directory without a server. These commands change nothing and repair nothing. Stop
the member first, or use a copy of its directory or a backup.

The output has one line per record, or with --write-out json one JSON object per line, for less, grep and jq.`,
	Example: `  coordctl debug wal --data-dir /var/lib/coordd | tail
  coordctl debug db backup.db --key /config/
  coordctl debug hash backup.db`,
	Sub: []cli.Command{cli.WithFlags(debugWALCommand), cli.WithFlags(debugDBCommand), cli.WithFlags(debugSnapCommand), cli.WithFlags(debugHashCommand)},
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

var optionalFile = cli.Between(0, 1, "at most one file name")

// openForReading opens the file that the argument names, a store or a backup, or without one the store in dir.
func openForReading(r cli.Request, dir *datatool.DataDir) (backend.Backend, error) {
	path := dir.DatabaseFile()
	if len(r.Args) > 0 {
		path = r.Args[0]
	} else {
		freshness.NoteAgeOfFiles(r, dir)
	}
	b, err := backend.OpenBoltReadOnly(path)
	if errors.Is(err, backend.ErrInUse) {
		return nil, fmt.Errorf("%w: stop the member, or use a backup", err)
	}
	return b, err
}

func debugHashCommand(f *pflag.FlagSet) cli.Command {
	dir := bindDataDir(f)
	rev := f.Int64("rev", 0, "last revision to hash; 0 means the current one")
	return cli.Command{
		Use:   "hash [FILE]",
		Short: "Hash the keys and their history in a store or backup",
		Long: `Hash the keys and their history in a backup, or in the store in --data-dir. The result equals that of endpoint hashkv and
etcdutl hashkv if the data, the revision and the last compaction are the same. This needs as much memory for the index
of the keys as a member.`,
		Example: `  coordctl debug hash backup.db
  coordctl debug hash --data-dir /var/lib/coordd --rev 1200`,
		Offline: true,
		Formats: output.TableFormats,
		Args:    optionalFile,
		Ask: func(r cli.Request) (output.Result, error) {
			b, err := openForReading(r, dir)
			if err != nil {
				return output.Result{}, err
			}
			store, err := kvcore.Open(b, kvcore.Defaults())
			if err != nil {
				return output.Result{}, errors.Join(err, b.Close())
			}
			h, err := store.HashKV(*rev)
			shown := struct { // with etcdutl's names
				Hash            uint32 `json:"hash"`
				HashRevision    int64  `json:"hashRevision"`
				CompactRevision int64  `json:"compactRevision"`
			}{h.Hash, h.HashRevision, h.CompactRevision}
			return output.Result{JSON: shown, Text: func(t *output.Text) {
				t.Table("hash", "hash revision", "compact revision")
				t.RowAndLine(h.Hash, h.HashRevision, h.CompactRevision)
				t.Field("Hash", h.Hash)
				t.Field("Hash revision", h.HashRevision)
				t.Field("Compact revision", h.CompactRevision)
			}}, errors.Join(err, store.Close())
		},
	}
}
