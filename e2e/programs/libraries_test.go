//go:build long

package programs

import (
	"bufio"
	"context"
	"fmt"
	"path/filepath"

	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/credentials"
)

// lockTTLSeconds outlasts the stalls of a busy machine.
const lockTTLSeconds = 120

// startLibraries starts a program in each language. It holds one lock all the time, and takes another in each check.
func startLibraries(s *site) []check {
	const folder = "/etc/shop/coordd"
	s.onMember(example(s.t, "coordctl credentials new shop"))
	s.deliver("shop", folder, "root")
	libraries := filepath.Join(testenv.Root(s.t), "recipes")
	tsc := testenv.NeedProgram(s.t, libraries+"/node/node_modules/.bin/tsc")
	s.run(fmt.Sprintf("%q --noCheck --project %q/node --outDir node_modules/coordd", tsc, libraries))
	env := []string{credentials.Variable + "=" + folder, "PYTHONPATH=" + libraries + "/python", "NODE_PATH=" + s.dir + "/node_modules"}
	return []check{holdInGo(s, folder), startHolder(s, "python3 -B", "holder.py", env), startHolder(s, "node", "holder.cjs", env)}
}

// startHolder runs a program of testdata, which answers each line of its input when it has passed a check.
func startHolder(s *site, interpreter, file string, env []string) check {
	path, err := filepath.Abs("testdata/" + file)
	testenv.Must(s.t, err)
	cmd := s.command(fmt.Sprintf("exec %s %q %d", interpreter, path, lockTTLSeconds))
	cmd.Env = append(cmd.Env, env...)
	input, err := cmd.StdinPipe()
	testenv.Must(s.t, err)
	output, err := cmd.StdoutPipe()
	testenv.Must(s.t, err)
	harness.Background(s.t, cmd)
	answers := bufio.NewScanner(output)
	return func(after string) {
		fmt.Fprintln(input, after)
		if !answers.Scan() {
			s.t.Fatalf("%s has ended after %s", file, after)
		}
	}
}

func holdInGo(s *site, folder string) check {
	t := s.t
	client, err := recipes.Connect(harness.Context(t), folder)
	testenv.Must(t, err)
	t.Cleanup(func() { client.Close() })
	session := harness.Retry(t, func(ctx context.Context) (*recipes.Session, error) {
		return recipes.NewSession(ctx, client, &recipes.SessionOptions{TTLSeconds: lockTTLSeconds})
	})
	hold, err := recipes.NewMutex(session, "shop/go", nil).Lock(harness.Context(t))
	testenv.Must(t, err)
	return func(after string) {
		if _, err := recipes.NewMutex(session, "shop/go after "+after, nil).Lock(harness.Context(t)); err != nil {
			t.Fatalf("Go gets no lock after %s: %v", after, err)
		}
		if err := hold.Valid(); err != nil {
			t.Fatalf("Go has lost its lock after %s: %v", after, err)
		}
	}
}
