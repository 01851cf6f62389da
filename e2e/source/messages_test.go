//go:build !race

package source

import (
	"go/ast"
	"go/token"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// ofOthers are messages in docs/guides/troubleshooting.md that etcd's packages, gRPC, Go or the kernel write.
var ofOthers = []string{
	"context deadline exceeded", "no space left on device", "disk quota exceeded", "input/output error", "read-only file system",
	"etcdserver: ", "too many operations in txn request", "not enough started members", "required revision has been compacted",
	"revision of auth store is old", "too_many_pings",
	"certificate signed by unknown authority", "tls: bad certificate",
	"first record does not look like a TLS handshake", "active block inhibitor",
	"certificate has expired or is not yet valid", "expired certificate", "certificate is valid for", "doesn't contain any IP SANs",
}

// TestMessagesExist: docs/guides/troubleshooting.md quotes messages as the programs write them.
func TestMessagesExist(t *testing.T) {
	page, err := os.ReadFile("docs/guides/troubleshooting.md")
	if err != nil {
		t.Fatal(err)
	}
	var literals []string
	for _, path := range goFiles(t) {
		if !strings.HasSuffix(path, "_test.go") && !strings.HasPrefix(path, "e2e/") {
			literals = append(literals, stringsIn(t, parseGo(t, path, nil))...)
		}
	}
	written := strings.Join(literals, "\n")
	quoted := regexp.MustCompile("`[^`]+`")
	for line := range strings.Lines(string(page)) {
		cells := strings.Split(line, "|")
		if len(cells) < 4 {
			continue
		}
		for _, message := range quoted.FindAllString(cells[1], -1) {
			for part := range strings.SplitSeq(strings.Trim(message, "`"), "…") {
				if !strings.Contains(written, strings.TrimSpace(part)) && !ofAnother(part) {
					t.Errorf("no program writes %q", part)
				}
			}
		}
	}
}

// stringsIn returns the values of the string literals of a file.
func stringsIn(t *testing.T, f *ast.File) (values []string) {
	t.Helper()
	for node := range ast.Preorder(f) {
		if literal, ok := node.(*ast.BasicLit); ok && literal.Kind == token.STRING {
			value, err := strconv.Unquote(literal.Value)
			if err != nil {
				t.Fatal(err)
			}
			values = append(values, value)
		}
	}
	return values
}

func TestCommentsAreNoMessages(t *testing.T) {
	f := parseGo(t, "p.go", "package p\n// \"in a comment\"\nvar err = errors.New(\"in a string\")")
	if got := stringsIn(t, f); !slices.Equal(got, []string{"in a string"}) {
		t.Errorf("stringsIn returns %q, want only the string", got)
	}
}

func ofAnother(message string) bool {
	for _, other := range ofOthers {
		if strings.HasPrefix(message, other) {
			return true
		}
	}
	return false
}
