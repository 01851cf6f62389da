package storage

import (
	"encoding/hex"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/coordd/coordd/e2e/testenv"
)

// sysop is a system call that changes the disk, or a mark.
type sysop struct {
	name string // the call, or "mark"
	path string // of a file or directory; of a mark the text
	to   string // of a rename
	at   int64  // of a write the offset, of a truncation or an allocation the size
	data []byte
}

// tracedCalls are the system calls that may change files or names, or make changes durable. If the
// program uses other calls, the trace lacks their changes, and the test fails.
const tracedCalls = "open,openat,creat,pwrite64,write,pwritev,writev,truncate,ftruncate,fallocate,fdatasync,fsync,msync,sync_file_range," +
	"rename,renameat,renameat2,link,linkat,unlink,unlinkat,rmdir,mkdir,mkdirat"

// traceSystemCalls runs a command and returns the calls that affected files below root, in order.
// Writes to the file marks become marks.
func traceSystemCalls(t *testing.T, command *exec.Cmd, root, marks string) []sysop {
	t.Helper()
	strace := testenv.NeedProgram(t, "strace")
	out := marks + ".strace"
	command.Args = append([]string{strace, "-f", "-qq", "-y", "-xx", "-s", "33554432", "-e", "signal=none", "-e", "trace=" + tracedCalls, "-o", out}, command.Args...)
	command.Path = strace
	if text, err := command.CombinedOutput(); err != nil {
		t.Fatalf("%v: %v\n%s", command.Args, err, text)
	}
	text, err := os.ReadFile(out)
	if err != nil {
		t.Fatal(err)
	}
	ops, err := parseTrace(string(text), root, marks)
	if err != nil {
		t.Fatal(err)
	}
	return ops
}

var (
	wholeCall   = regexp.MustCompile(`^(\d+) +(\w+)\((.*)\) += (-?\d+)`)
	begunCall   = regexp.MustCompile(`^(\d+) +(\w+)\((.*) <unfinished \.\.\.>$`)
	resumedCall = regexp.MustCompile(`^(\d+) +<\.\.\. (\w+) resumed>(.*)\) += (-?\d+)`)
)

// parseTrace parses the output of strace. A call counts from its return. The workload makes one
// call after the other; otherwise a sync that overlaps with a write would look like a later one.
func parseTrace(text, root, marks string) (ops []sysop, err error) {
	begun := map[string]string{} // by thread
	for line := range strings.Lines(text) {
		line = strings.TrimSuffix(line, "\n")
		var name, args, result string
		if m := begunCall.FindStringSubmatch(line); m != nil {
			begun[m[1]] = m[3]
			continue
		} else if m := resumedCall.FindStringSubmatch(line); m != nil {
			name, args, result = m[2], begun[m[1]]+m[3], m[4]
		} else if m := wholeCall.FindStringSubmatch(line); m != nil {
			name, args, result = m[2], m[3], m[4]
		} else {
			continue // the end of a process
		}
		if strings.HasPrefix(result, "-") {
			continue // the call failed and changed nothing
		}
		op, ours, err := parseCall(name, strings.Split(args, ", "), root, marks)
		if err != nil {
			return nil, fmt.Errorf("%.200s: %w", line, err)
		}
		if ours {
			ops = append(ops, op)
		}
	}
	return ops, nil
}

func parseCall(name string, args []string, root, marks string) (op sysop, ours bool, err error) {
	op.name = name
	switch name {
	case "openat", "mkdirat", "unlinkat":
		op.path = plain(args[1])
	case "renameat", "renameat2":
		op.path, op.to = plain(args[1]), plain(args[3])
	case "rename":
		op.path, op.to = plain(args[0]), plain(args[1])
	case "open", "mkdir", "unlink", "rmdir", "creat", "truncate", "link":
		op.path = plain(args[0])
	default:
		op.path = plain(args[0])
	}
	if op.path == marks && name == "write" {
		return sysop{name: "mark", path: strings.TrimSuffix(plain(args[1]), "\n")}, true, nil
	}
	if op.path != root && !strings.HasPrefix(op.path, root+"/") {
		return op, false, nil
	}
	switch name {
	case "openat":
		if strings.Contains(args[2], "O_TRUNC") {
			return op, false, fmt.Errorf("this test does not support O_TRUNC")
		}
		return op, strings.Contains(args[2], "O_CREAT"), nil
	case "pwrite64":
		op.data = []byte(plain(args[1]))
		if op.at, err = strconv.ParseInt(args[3], 10, 64); err == nil && fmt.Sprint(len(op.data)) != args[2] {
			err = fmt.Errorf("the trace has only %d bytes of the data", len(op.data))
		}
	case "ftruncate":
		op.at, err = strconv.ParseInt(args[1], 10, 64)
	case "fallocate":
		if args[1] != "0" || args[2] != "0" {
			return op, false, fmt.Errorf("this test supports only mode 0 and offset 0")
		}
		op.at, err = strconv.ParseInt(args[3], 10, 64)
	case "fdatasync", "fsync", "renameat", "renameat2", "rename", "unlinkat", "unlink", "mkdirat", "mkdir":
	default:
		err = fmt.Errorf("this test does not support the call")
	}
	return op, true, err
}

// plain decodes a string, or the path of a descriptor. strace shows both in hexadecimal.
func plain(arg string) string {
	if _, path, ok := strings.Cut(arg, "<"); ok {
		arg = path[:strings.LastIndex(path, ">")]
	}
	b, err := hex.DecodeString(strings.ReplaceAll(strings.Trim(arg, `"`), `\x`, ""))
	if err != nil {
		return arg
	}
	return string(b)
}

func TestParseTrace(t *testing.T) {
	x := func(s string) string {
		var out strings.Builder
		for _, c := range []byte(s) {
			fmt.Fprintf(&out, `\x%02x`, c)
		}
		return out.String()
	}
	text := fmt.Sprintf(`7 openat(AT_FDCWD<%[1]s>, "%[2]s", O_RDWR|O_CREAT|O_EXCL|O_CLOEXEC, 0600) = 3<%[2]s>
7 openat(AT_FDCWD<%[1]s>, "%[2]s", O_RDONLY|O_CLOEXEC) = 4<%[2]s>
7 pwrite64(3<%[2]s>, "%[3]s", 2, 512 <unfinished ...>
8 write(5<%[4]s>, "%[5]s", 4) = 4
7 <... pwrite64 resumed>) = 2
8 fdatasync(3<%[2]s>) = 0
8 fdatasync(3<%[2]s>) = -1 EIO (Input/output error)
8 write(1<%[1]s>, "%[3]s", 2) = 2
7 renameat(AT_FDCWD<%[1]s>, "%[2]s", AT_FDCWD<%[1]s>, "%[6]s") = 0
`, x("/"), x("/d/a"), x("hi"), x("/m"), x("one\n"), x("/d/b"))
	ops, err := parseTrace(text, "/d", "/m")
	want := `[{openat /d/a  0 []} {mark one  0 []} {pwrite64 /d/a  512 [104 105]} {fdatasync /d/a  0 []} {renameat /d/a /d/b 0 []}]`
	if got := fmt.Sprint(ops); err != nil || got != want {
		t.Errorf("got %s, %v, want %s", got, err, want)
	}
}
