package browser

import (
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/e2e/internal/cluster"
	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/testenv"
)

// TestUsers checks that the page shows only what the signed-in user may read, and that another tab is not signed in.
func TestUsers(t *testing.T) {
	c := startSpec(t, cluster.Spec{Size: 1, NoUsers: true, Flags: []string{
		"--bcrypt-cost", "4", "--cors", "https://elsewhere.example.com", "--host-whitelist", "127.0.0.1",
	}})
	store, ctx := connect(t, c), harness.Context(t)
	put(t, store, "a/mine", "for the reader")
	put(t, store, "b/secret", "for others")
	_, err1 := store.RoleAdd(ctx, "reader")
	_, err2 := store.RoleGrantPermission(ctx, "reader", "a/", "a0", clientv3.PermissionType(clientv3.PermRead))
	for _, key := range []string{"c", "e"} {
		_, err := store.RoleGrantPermission(ctx, "reader", key, "", clientv3.PermissionType(clientv3.PermReadWrite))
		testenv.Must(t, err)
	}
	for name, role := range map[string]string{"root": "root", "anna": "reader"} {
		_, err3 := store.UserAdd(ctx, name, "secret of "+name)
		_, err4 := store.UserGrantRole(ctx, name, role)
		if err3 != nil || err4 != nil {
			t.Fatal(err3, err4)
		}
	}
	if _, err := store.AuthEnable(ctx); err != nil || err1 != nil || err2 != nil {
		t.Fatal(err, err1, err2)
	}

	p := openTab(t, c.Members[0].ClientURL, "#/keys/")
	p.signIn("anna", "wrong")
	p.sees("authentication failed")
	p.signIn("anna", "secret of anna")
	p.sees("It needs permission to read all keys.")
	p.press("a/") // the page offers the keys that anna may read
	p.press("mine")
	p.sees("for the reader")
	p.press("Edit")
	p.fill("value", "changed")
	p.press("Review the change")
	p.press("Save")
	p.sees("Nothing was written: this needs permission to read and write the key.")

	other := openTab(t, c.Members[0].ClientURL, "#/keys/a/?key=a/mine")
	other.sees("This cluster has users.")
	other.signIn("anna", "secret of anna")
	other.press("Delete…")
	other.press("Delete")
	other.sees("it needs a role that may read and write these keys.")

	p.chooseFile([]byte(`{"keys": [{"key": "c", "value": ""}, {"key": "d", "value": ""}]}`))
	p.sees("it needs permission to read and write d.")
	p.confirm("Cancel")
	p.chooseFile([]byte(`{"keys": [{"key": "c", "value": ""}, {"key": "e", "value": ""}]}`)) // the key between them does not matter
	p.confirm("Import")
	p.sees("Imported 2 keys.")

	if left := eval[int](p, `localStorage.length + document.cookie.length`); left != 0 {
		t.Error("the page stores data outside its tab")
	}

	p.press("Sign out")
	p.confirm("Discard") // the value that anna could not save
	p.sees("This cluster has users.")
	p.signIn("root", "secret of root")
	p.visit("#/keys/b/?key=b/secret")
	p.sees("for others")

	// The error of a stream that fails at once has a readable text.
	refused := eval[string](p, `import("./api.js").then((api) => api.stream("coord.v1/locks/acquire", {}).next()).catch(({code, message}) => code + " " + message)`)
	if !strings.HasPrefix(refused, "3 rpc: invalid request") {
		t.Errorf("a stream that fails at once has the error %q", refused)
	}
}

// TestManageUsers makes users and roles in the page alone, and checks what their clients may do.
func TestManageUsers(t *testing.T) {
	c := startSpec(t, cluster.Spec{Size: 1, NoUsers: true, Flags: []string{"--bcrypt-cost", "4"}})
	p := openTab(t, c.Members[0].ClientURL, "#/users/")
	mayWrite := func(password, key string, want bool) {
		t.Helper()
		config := cluster.Config(c.Endpoints()...)
		config.Username, config.Password, config.DialTimeout = "anna", password, harness.Timeout
		client, err := clientv3.New(config)
		if err == nil {
			defer client.Close()
			_, err = client.Put(harness.Context(t), key, "")
		}
		if (err == nil) != want {
			t.Errorf("anna writes %s with the password %s: %v; allowed: %t", key, password, err, want)
		}
	}
	answer := func(action string, fields map[string]string) {
		t.Helper()
		for name, text := range fields {
			p.fill(name, text)
		}
		p.confirm(action)
	}
	p.press("New role…")
	answer("Create", map[string]string{"name": markup})
	p.pressIn(markup, "Permit…")
	answer("Permit", map[string]string{"kind": "read and write", "key": "/app/"})
	for name, role := range map[string]string{"root": "root", "anna": markup} {
		p.press("New user…")
		p.fill("name", name)
		p.fill("password", "secret")
		p.fill("again", "secert")
		p.press("Create")
		p.sees("The two passwords differ.")
		answer("Create", map[string]string{"again": "secret"})
		p.pressIn(name, "Give a role…")
		answer("Give the role", map[string]string{"role": role})
		p.await(`[...document.querySelectorAll("button")].some((e) => e.ariaLabel === $1)`, "Take "+role+" from "+name)
	}
	p.press("Enable authentication…")
	p.confirm("Enable")
	p.signIn("root", "secret")
	p.sees("Every call needs a user.")
	p.await(`/^root\s*Sign out/.test(document.getElementById("account").innerText)`)
	mayWrite("secret", "/app/a", true)
	mayWrite("secret", "/apps", false)

	p.pressIn("anna", "New password…")
	answer("Change the password", map[string]string{"password": "new", "again": "new"})
	mayWrite("secret", "/app/a", false)
	mayWrite("new", "/app/a", true)
	p.press("Take away from " + markup + ": read and write /app/…")
	p.confirm("Take it away")
	mayWrite("new", "/app/a", false)
	p.press("Take " + markup + " from anna")
	p.confirm("Take it away")
	p.sees("none")
	for _, name := range []string{markup, "anna"} {
		p.pressIn(name, "Delete…")
		p.confirm("Delete")
		p.await(`!document.querySelector("main").innerText.includes($1)`, name)
	}

	colleague := openTab(t, c.Members[0].ClientURL, "#/keys/")
	colleague.signIn("root", "secret")
	colleague.sees("Sign out")
	p.press("Disable authentication…")
	p.confirm("Disable")
	p.sees("Authentication is disabled")
	for _, tab := range []*page{p, colleague} {
		tab.await(`!/root|Sign out/.test(document.getElementById("account").innerText)`)
	}
	put(t, connect(t, c), "without", "a user")
}

func TestUserWithoutPasswordGetsNone(t *testing.T) {
	c := start(t, 1)
	_, err := connect(t, c).UserAddWithOptions(harness.Context(t), "host", "", &clientv3.UserAddOptions{NoPassword: true})
	testenv.Must(t, err)
	p := open(t, c.Members[0].ClientURL, "#/users")
	p.pressIn("host", "New password…")
	p.fill("password", "new")
	p.fill("again", "new")
	p.press("Change the password")
	p.sees("cannot get one")
}
