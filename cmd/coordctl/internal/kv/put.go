package kv

import (
	"errors"
	"fmt"
	"io"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/cmd/coordctl/internal/cli"
	"github.com/coordd/coordd/cmd/coordctl/internal/exit"
	"github.com/coordd/coordd/cmd/coordctl/internal/output"
	"github.com/coordd/coordd/recipes/input"
)

// putOp adds the flags of put, on the command line and in a transaction. stdin returns the value if no argument has it.
func putOp(f *pflag.FlagSet, stdin func() (string, error)) opParser {
	leaseID := f.String("lease", "0", "attach the key to this lease ID (hexadecimal); 0 means none")
	prevKV := f.Bool("prev-kv", false, "also print the previous value")
	ignoreValue := f.Bool("ignore-value", false, "keep the value and change only the lease")
	ignoreLease := f.Bool("ignore-lease", false, "keep the lease and change only the value")
	return func(args []string) (op clientv3.Op, err error) {
		var value string
		switch {
		case len(args) == 0 || len(args) > 2:
			return op, exit.BadArguments("put needs a key and a value; it has %d arguments", len(args))
		case *ignoreValue && len(args) == 2:
			return op, exit.BadArguments("put: give either a value or --ignore-value")
		case len(args) == 2:
			value = args[1]
		case !*ignoreValue:
			value, err = stdin()
			if errors.Is(err, input.ErrTooLarge) {
				return op, oversizedInput("value", err)
			}
			if err != nil {
				return op, exit.BadArguments("put needs a value, as argument or on standard input: %w", err)
			}
		}
		lease, err := parseLeaseID(*leaseID)
		return clientv3.OpPut(args[0], value, clientv3.WithLease(lease),
			cli.OptionIf(*prevKV, clientv3.WithPrevKV()),
			cli.OptionIf(*ignoreValue, clientv3.WithIgnoreValue()),
			cli.OptionIf(*ignoreLease, clientv3.WithIgnoreLease())), err
	}
}

// oversizedInput returns the error for input that cannot fit into a request. Its exit code is that of a refused request.
func oversizedInput(what string, err error) error {
	return exit.WithAdvice(fmt.Errorf("read the %s from standard input: %w", what, err),
		"split it, or raise --max-request-bytes, both here and on the members")
}

func putCommand(f *pflag.FlagSet) cli.Command {
	var stdin io.Reader
	var op clientv3.Op
	parse := putOp(f, func() (string, error) {
		value, err := io.ReadAll(stdin)
		if err == nil && len(value) == 0 {
			err = errors.New("it is empty") // the argument "" sets an empty value explicitly
		}
		return string(value), err
	})
	return cli.Command{
		Use:   "put <key> [value]",
		Edit:  func(cmd *cobra.Command) { cmd.Aliases = []string{"p"} }, // etcdctl's shortest prefix, which would be ambiguous because of play
		Short: "Set a key to a value",
		Long: `Set a key to a value. Without a value argument, the command reads the value from standard input.

If a key or value begins with '-', write '--' before it.`,
		Example: `  coordctl put greeting hello
  coordctl put certificate <server.pem
  coordctl put offset -- -5
  coordctl put --lease 694d7c1cbd2c8a0a /services/web/1 10.0.0.7:8080`,
		Needs: cli.NeedsKey(cli.Write),
		Args:  cli.AnyArguments.Naming(cli.Key),
		Check: func(r cli.Request) (err error) {
			stdin = input.Limit(r.Cmd.InOrStdin(), r.MaxRequestBytes())
			op, err = parse(r.Args)
			return err
		},
		Ask: func(r cli.Request) (output.Result, error) {
			resp, err := r.Do(r.Ctx, op)
			return putResult((*pb.PutResponse)(resp.Put())), err
		},
	}
}

func putResult(resp *pb.PutResponse) output.Result {
	return output.Reply(resp, func(t *output.Text) {
		t.Line("OK")
		t.Previous(resp.GetPrevKv())
	})
}
