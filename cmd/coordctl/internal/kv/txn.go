package kv

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/pflag"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/cmd/coordctl/internal/cli"
	"github.com/coordd/coordd/cmd/coordctl/internal/exit"
	"github.com/coordd/coordd/cmd/coordctl/internal/freshness"
	"github.com/coordd/coordd/cmd/coordctl/internal/output"
	"github.com/coordd/coordd/recipes/input"
)

// escapeBytes is how much of a script one byte of a value takes, if it is written like \x00.
const escapeBytes = 4

func txnCommand(f *pflag.FlagSet) cli.Command {
	interactive := f.BoolP("interactive", "i", false, "print a prompt before each block")
	var script txnScript
	return cli.Command{
		Use:   "txn",
		Short: "Run several operations as one transaction",
		Long: `Read a transaction from standard input and run it. Either all of its operations take effect, or none.

The input has three blocks. Each ends with an empty line, also the last:
  1. comparisons, one per line:  target("key") operator "value"
     The target is create, mod, ver, val or lease (a hexadecimal ID). The operator is =, !=, < or >.
  2. operations to run if all comparisons are true: get, put and del, with their arguments and flags
  3. operations to run otherwise

Quote words with spaces: "…" with escapes as in Go, or '…' without escapes.`,
		Example: `  coordctl txn <<END
  mod("greeting") = "0"

  put greeting "hello, world"

  get greeting

  END`,
		Formats: output.MessageFormats,
		Needs:   cli.NeedsKeysOf("the command"),
		Args:    cli.Between(0, 0, "no arguments: the transaction comes from standard input"),
		Check: func(r cli.Request) error {
			prompt := io.Discard
			if *interactive {
				prompt = r.Stdout
			}
			script.in = bufio.NewReader(input.Limit(r.Cmd.InOrStdin(), escapeBytes*r.MaxRequestBytes()))
			return script.read(prompt)
		},
		Run: script.guard.afterSearch(func(r cli.Request) (output.Result, error) {
			if contenders := script.guard.contenders; len(contenders) > 0 {
				return output.Result{}, refuseToDelete(contenders[0])
			}
			resp, err := freshness.AskLocalIf(r, script.isSerializable(), func() (*pb.TxnResponse, error) {
				resp, err := script.guard.commit(r, clientv3.OpTxn(script.compares, script.success, script.failure))
				return (*pb.TxnResponse)(resp.Txn()), err
			})
			return txnResult(resp), err
		}),
	}
}

func txnResult(resp *pb.TxnResponse) output.Result {
	type operation struct{ Response map[string]any }
	shown := struct {
		Header    *pb.ResponseHeader `json:"header,omitempty"`
		Succeeded bool               `json:"succeeded,omitempty"`
		Responses []operation        `json:"responses,omitempty"`
	}{Header: resp.GetHeader(), Succeeded: resp.GetSucceeded()}
	var results []output.Result
	for _, op := range resp.GetResponses() { // txn sends no nested transactions, so it gets none
		name, one := "response_range", output.Range(op.GetResponseRange())
		if put := op.GetResponsePut(); put != nil {
			name, one = "response_put", putResult(put)
		} else if del := op.GetResponseDeleteRange(); del != nil {
			name, one = "response_delete_range", deleteResult(del)
		}
		results = append(results, one)
		shown.Responses = append(shown.Responses, operation{map[string]any{name: one.JSON}})
	}
	return output.Result{JSON: shown, Message: resp, Text: func(t *output.Text) {
		t.Header(resp.GetHeader())
		t.Field("Succeeded", resp.GetSucceeded())
		if resp.GetSucceeded() {
			t.Line("SUCCESS")
		} else {
			t.Line("FAILURE")
		}
		for _, one := range results {
			t.Line("")
			one.Text(t)
		}
	}}
}

type txnScript struct {
	in       *bufio.Reader
	lines    int // read so far
	compares []clientv3.Cmp
	success  []clientv3.Op
	failure  []clientv3.Op
	guard    deleteGuard // for both branches
}

// isSerializable reports whether a member may answer the transaction from its own state: it has no operation but
// serializable reads. etcd does so also if there are only comparisons.
func (s *txnScript) isSerializable() bool {
	return !slices.ContainsFunc(slices.Concat(s.success, s.failure), func(op clientv3.Op) bool { return !op.IsSerializable() })
}

// read reads the three blocks. It prints a prompt before each one.
func (s *txnScript) read(prompt io.Writer) (err error) {
	fmt.Fprintln(prompt, "compares:")
	if s.compares, err = readBlock(s, parseCompare, "malformed comparison"); err == nil {
		fmt.Fprintln(prompt, "success requests (get, put, del):")
		s.success, err = readBlock(s, s.parseOp, "invalid txn request")
	}
	if err == nil {
		fmt.Fprintln(prompt, "failure requests (get, put, del):")
		s.failure, err = readBlock(s, s.parseOp, "invalid txn request")
	}
	if _, coded := exit.ExplicitCode(err); coded || errors.Is(err, input.ErrTooLarge) {
		return err // these have the same exit code as for a single operation
	}
	return exit.WithCode(exit.InvalidInput, err)
}

// readBlock parses each line until an empty one. It refuses a script that ends earlier, because it may be truncated.
func readBlock[T any](s *txnScript, parse func(line string) (T, error), wrong string) (block []T, err error) {
	for {
		line, err := s.in.ReadString('\n')
		switch {
		case errors.Is(err, io.EOF):
			return nil, fmt.Errorf("EOF: the transaction ends after line %d; each of its three blocks ends with an empty line", s.lines)
		case errors.Is(err, input.ErrTooLarge):
			return nil, oversizedInput("transaction", err)
		case err != nil:
			return nil, fmt.Errorf("read the transaction: %w", err)
		}
		s.lines++
		line = strings.TrimSpace(line)
		if line == "" {
			return block, nil
		}
		parsed, err := parse(line)
		if err != nil {
			return nil, fmt.Errorf("line %d: %s: %.200s: %w", s.lines, wrong, line, err)
		}
		block = append(block, parsed)
	}
}

// parseCompare parses target("key") operator "value".
func parseCompare(line string) (clientv3.Cmp, error) {
	target, rest, ok := strings.Cut(line, "(")
	if !ok {
		return clientv3.Cmp{}, errors.New(`write it like mod("key") > "0"`)
	}
	key, rest, err := cutQuoted(rest)
	if err != nil {
		return clientv3.Cmp{}, fmt.Errorf("key: %w", err)
	}
	rest, ok = strings.CutPrefix(strings.TrimSpace(rest), ")")
	if !ok {
		return clientv3.Cmp{}, errors.New("a ) must follow the key")
	}
	rest = strings.TrimSpace(rest)
	operator := rest[:len(rest)-len(strings.TrimLeft(rest, "=!<>"))]
	if !slices.Contains([]string{"=", "!=", "<", ">"}, operator) {
		return clientv3.Cmp{}, errors.New("the operator must be =, !=, < or >")
	}
	value, rest, err := cutQuoted(rest[len(operator):])
	if err != nil {
		return clientv3.Cmp{}, fmt.Errorf("value: %w", err)
	}
	rest = strings.TrimSpace(rest)
	if rest != "" {
		return clientv3.Cmp{}, fmt.Errorf("unexpected %q at the end", rest)
	}
	return compare(strings.TrimSpace(target), key, operator, value)
}

func compare(target, key, operator, value string) (clientv3.Cmp, error) {
	if target == "val" || target == "value" {
		return clientv3.Compare(clientv3.Value(key), operator, value), nil
	}
	comparison, ok := map[string]func(string) clientv3.Cmp{
		"ver": clientv3.Version, "version": clientv3.Version, "c": clientv3.CreateRevision, "create": clientv3.CreateRevision,
		"m": clientv3.ModRevision, "mod": clientv3.ModRevision, "lease": clientv3.LeaseValue,
	}[target]
	if !ok {
		return clientv3.Cmp{}, fmt.Errorf("unknown target %q; use create, mod, ver, val or lease", target)
	}
	base := 10
	if target == "lease" {
		base = 16
	}
	number, err := strconv.ParseInt(value, base, 64)
	if err != nil {
		return clientv3.Cmp{}, fmt.Errorf("%q is not a number in base %d", value, base)
	}
	return clientv3.Compare(comparison(key), operator, number), nil
}

// opParser returns the operation that the arguments and the parsed flags of get, put or del describe.
type opParser = func(args []string) (clientv3.Op, error)

func (s *txnScript) parseOp(line string) (op clientv3.Op, err error) {
	words, err := SplitWords(line)
	if err != nil {
		return op, err
	}
	var parse opParser
	f := newLineFlags()
	switch words[0] {
	case "get":
		parse = getOp(f)
	case "put":
		parse = putOp(f, func() (string, error) { return "", errors.New("there is none") })
	case "del":
		parse = delOp(f, &s.guard)
	default:
		return op, fmt.Errorf("unknown operation %q; use get, put or del", words[0])
	}
	if err := f.Parse(words[1:]); err != nil {
		return op, err
	}
	return parse(f.Args())
}

// newLineFlags returns a flag set for a line of standard input.
func newLineFlags() *pflag.FlagSet {
	f := pflag.NewFlagSet("", pflag.ContinueOnError)
	f.Usage = func() {} // the error is sufficient, and --help makes no sense here
	return f
}

// SplitWords splits a non-empty line at white space outside quotes.
func SplitWords(line string) (words []string, err error) {
	for rest := strings.TrimSpace(line); rest != ""; rest = strings.TrimSpace(rest) {
		var word string
		if rest[0] != '"' && rest[0] != '\'' {
			after := strings.TrimLeftFunc(rest, func(r rune) bool { return r != ' ' && r != '\t' })
			word, rest = rest[:len(rest)-len(after)], after
		} else if word, rest, err = cutQuoted(rest); err != nil {
			return nil, err
		}
		if rest != "" && rest[0] != ' ' && rest[0] != '\t' {
			return nil, fmt.Errorf("no space after the quoted word %q", word)
		}
		words = append(words, word)
	}
	return words, nil
}

// cutQuoted skips white space, and returns the text of the quoted word at the start of s and the rest of s.
func cutQuoted(s string) (word, rest string, err error) {
	s = strings.TrimSpace(s)
	switch {
	case strings.HasPrefix(s, `'`):
		word, rest, ok := strings.Cut(s[1:], `'`)
		if !ok {
			return "", "", fmt.Errorf("no closing quote in %s", s)
		}
		return word, rest, nil
	case strings.HasPrefix(s, `"`):
		quoted, err := strconv.QuotedPrefix(s)
		if err != nil {
			return "", "", fmt.Errorf("no closing quote, or a bad escape, in %s", s)
		}
		word, err := strconv.Unquote(quoted)
		return word, s[len(quoted):], err
	}
	return "", "", fmt.Errorf("%q must be in quotes", s)
}
