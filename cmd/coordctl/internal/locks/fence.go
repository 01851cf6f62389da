package locks

import (
	_ "embed" // for the SQL routines
	"fmt"

	"github.com/spf13/cobra"

	"github.com/coordd/coordd/cmd/coordctl/internal/cli"
	"github.com/coordd/coordd/cmd/coordctl/internal/exit"
	"github.com/coordd/coordd/recipes/fence/fencesql"
)

// Both routines implement fence.Mark.Admit on the table of package fencesql. e2e/databases compares them with it.
var (
	//go:embed fence_postgres.sql
	postgresRoutine string
	//go:embed fence_mysql.sql
	mysqlRoutine string
)

var fenceCommand = cli.Command{
	Use:     "fence",
	Short:   "Set up a database to refuse former lock holders",
	Example: `  coordctl fence schema postgres`,
	Sub: []cli.Command{{
		Use:   "schema postgres|mysql",
		Short: "Print the SQL that installs coordd_fence in a database",
		Long: `Print the SQL that creates the table fence_marks and the routine coordd_fence. Load it with psql, mysql or mariadb, or add it
to your migrations. Use "mysql" for MariaDB too. Loading the SQL twice is harmless, and this command needs no cluster.

A transaction that calls the routine first is refused if the database has seen a later holder of the lock:

  BEGIN;
  SELECT coordd_fence('/coordd/locks/billing', $1);  -- CALL in MySQL and MariaDB
  INSERT INTO invoices ...;
  COMMIT;

The second argument is the fencing token, such as $COORDD_TOKEN of coordctl run. See docs/guides/fencing.md.`,
		Example: `  coordctl fence schema postgres
  coordctl fence schema mysql`,
		Offline: true,
		Args:    cli.Exactly(1, "a kind of database, postgres or mysql"),
		Edit:    func(cmd *cobra.Command) { cmd.ValidArgs = []string{"postgres", "mysql"} },
		Run:     printFenceSchema,
	}},
}

func printFenceSchema(r cli.Request) error {
	var table, routine string
	switch r.Args[0] {
	case "postgres":
		table, routine = fencesql.Schema, postgresRoutine
	case "mysql":
		table, routine = fencesql.MySQLSchema, mysqlRoutine
	default:
		return exit.BadArguments("unknown database %q: use postgres for PostgreSQL, or mysql for MySQL and MariaDB", r.Args[0])
	}

	_, err := fmt.Fprintf(r.Stdout, "%s;\n\n%s", table, routine)
	return err
}
