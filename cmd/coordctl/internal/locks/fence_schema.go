package locks

import (
	_ "embed" // for the SQL routines
	"regexp"
	"strings"

	"github.com/coordd/coordd/recipes/fence/fencesql"
)

// Each routine stores its version, so that a load can recognize an outdated one. Raise it when the routine changes.
// The first versions had no number.
const (
	postgresVersion = "2"
	mysqlVersion    = "3" // differs from 2 only in MariaDB
)

// Both routines implement fence.Mark.Admit on the table of package fencesql. e2e/databases compares them with it.
//
// Outside of comments, the SQL must have nothing that a migration tool takes for a parameter or an escape: no question mark,
// percent sign or backslash, and no colon before a word.
var (
	//go:embed fence_postgres.sql
	postgresRoutine string // only the body, in which postgresInstall replaces MARKS_SCHEMA
	//go:embed fence_postgres_install.sql
	postgresInstall string
	//go:embed fence_mysql.sql
	mysqlRoutine string
)

const grantAgain = "This upgrade deletes the grants on coordd_fence. Run GRANT EXECUTE ON PROCEDURE coordd_fence again for each of its users."

// Parts of the statements for MySQL and MariaDB.
const (
	isMariaDB = "LOCATE('MariaDB', VERSION()) > 0"

	// installedVersion is NULL if there is no routine, and 0 if it has no number.
	installedVersion = `(SELECT MAX(CAST(CONCAT('0', SUBSTRING_INDEX(ROUTINE_COMMENT, ' ', -1)) AS UNSIGNED)) FROM information_schema.ROUTINES
	WHERE ROUTINE_SCHEMA = DATABASE() AND ROUTINE_NAME = 'coordd_fence' AND ROUTINE_TYPE = 'PROCEDURE')`

	losesWrites      = installedVersion + " < 2"
	hidesRows        = installedVersion + " = 2 AND " + isMariaDB
	isCurrentInMySQL = installedVersion + " BETWEEN 2 AND " + mysqlVersion
	isNewer          = installedVersion + " > " + mysqlVersion

	losesWritesMessage = "CONCAT('coordd_fence is outdated and can lose writes: load the output of coordctl fence schema ', " +
		"IF(" + isMariaDB + ", 'mariadb', 'mysql'), ' --upgrade')"
	hidesRowsMessage = "'coordd_fence is outdated and can hide committed rows from a transaction that does not call it first: " +
		"load the output of coordctl fence schema mariadb --upgrade'"
	newerMessage = "'coordd_fence is newer than this SQL: use a later coordctl'"
)

// schemaOptions are the flags of coordctl fence schema.
type schemaOptions struct {
	migration bool
	upgrade   bool
}

// postgresStatements is a single statement, so that a load that fails leaves nothing behind. It also upgrades, because
// PostgreSQL keeps the grants of a function that is replaced.
func postgresStatements() []string {
	install := strings.NewReplacer("{{table}}", fencesql.PostgresSchema, "{{routine}}", postgresRoutine).Replace(postgresInstall)
	return []string{withVersion(install, postgresVersion) + ";"}
}

func mariaDBStatements(options schemaOptions) []string {
	if !options.upgrade {
		return keepProcedure(options)
	}

	return []string{
		failIf("NOT ("+isMariaDB+")", "'this server is not MariaDB: use coordctl fence schema mysql --upgrade'"),
		failIf(isNewer, newerMessage),
		fencesql.MySQLSchema + ";",
		procedure("CREATE OR REPLACE PROCEDURE", options),
	}
}

// mysqlStatements has to drop the procedure for an upgrade, because MySQL cannot replace one.
func mysqlStatements(options schemaOptions) []string {
	if !options.upgrade {
		return keepProcedure(options)
	}

	statements := []string{
		failIf(isMariaDB, "'this server is MariaDB: use coordctl fence schema mariadb --upgrade to keep the grants'"),
		failIf(isCurrentInMySQL, "'coordd_fence is up to date: leave out --upgrade so that it keeps its grants'"),
		failIf(isNewer, newerMessage),
		fencesql.MySQLSchema + ";",
	}
	create := procedure("CREATE PROCEDURE", options)
	if options.migration {
		return append(statements, "DROP PROCEDURE IF EXISTS coordd_fence;", create)
	}

	// The client goes on after an error if it is interactive or has --force. MariaDB skips this kind of comment, and MySQL runs it.
	return append(statements,
		"/*!80000 DROP PROCEDURE IF EXISTS coordd_fence */;",
		create,
		warnIf("NOT ("+isMariaDB+")", "'"+grantAgain+"'"))
}

// keepProcedure creates what is missing in MySQL or MariaDB, and reports an outdated procedure.
func keepProcedure(options schemaOptions) []string {
	// Scripts load the schema on each deployment, and must not start to fail. A migration tool shows nothing but errors, so it
	// is stopped, but only for a routine that can lose writes to the protected data.
	statements := []string{fencesql.MySQLSchema + ";"}
	if options.migration {
		statements = append(statements, failIf(losesWrites, losesWritesMessage))
	} else {
		statements = append(statements, warnIf(losesWrites, losesWritesMessage), warnIf(hidesRows, hidesRowsMessage))
	}

	// The procedure comes last, because Django cannot tell where it ends.
	return append(statements, procedure("CREATE PROCEDURE IF NOT EXISTS", options))
}

// procedure returns the statement that creates the routine of MySQL and MariaDB. It begins with the words of create.
func procedure(create string, options schemaOptions) string {
	statement := withVersion(strings.Replace(mysqlRoutine, "{{create}}", create, 1), mysqlVersion)
	if options.migration {
		return statement + ";"
	}

	// The client would end the statement at the first semicolon of the body.
	return "DELIMITER //\n" + statement + " //\nDELIMITER ;"
}

func withVersion(source, version string) string {
	return strings.TrimSpace(strings.ReplaceAll(source, "{{version}}", version))
}

// warnIf returns a statement that prints the message if the condition holds. Both are SQL expressions.
func warnIf(condition, message string) string {
	return "SELECT " + message + " AS warning FROM DUAL\nWHERE " + condition + ";"
}

// failIf is warnIf with an error. Outside of a routine, MySQL has no conditional SIGNAL, but it quotes an invalid sql_mode in
// its error, up to the first comma.
func failIf(condition, message string) string {
	return "SET SESSION sql_mode = IF(" + condition + ",\n\t" + message + ", @@SESSION.sql_mode);"
}

var (
	sqlComment = regexp.MustCompile(`[ \t]*-- .*`)
	blankLines = regexp.MustCompile(`\n{2,}`)
)

// script joins the statements with blank lines. For a migration, these are the only blank lines, and there are no comments.
func script(statements []string, options schemaOptions) string {
	parts := make([]string, len(statements))
	for i, statement := range statements {
		if options.migration {
			statement = sqlComment.ReplaceAllString(statement, "")
			statement = blankLines.ReplaceAllString(statement, "\n")
		}
		parts[i] = strings.TrimSpace(statement)
	}
	return strings.Join(parts, "\n\n") + "\n"
}
