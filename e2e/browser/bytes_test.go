package browser

import (
	"encoding/binary"
	"maps"
	"strings"
	"testing"
	"unicode/utf16"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/testenv"
)

// testUnchangedBytes replaces a part of each value in the editor. All other bytes must stay, and the review must show the change.
func testUnchangedBytes(t *testing.T, member string, store *clientv3.Client) {
	long := strings.Repeat("x", 3000)
	p := open(t, member, "#/keys/bytes/")
	for _, c := range []struct{ name, value, old, typed, saved, marked string }{
		{"crlf", "{\r\n  \"host\": \"db1\",\r\n  \"port\": 80\r\n}", "80", "81", "81", "80 81"},
		{"new-line", "a=1\r\nb=2\r\n", "1", "3\nc=4", "3\r\nc=4", "1 3"},
		{"mixed", "a=1\nb=2\r\nc=3\rd=4\n", "2", "5", "5", "2 5"},
		{"spaced-json", `{"a": 1.0, "b": [2, 3]}` + "\r\n", "2", "4", "4", "2 4"},
		{"compact-json", `{"a":1.0,"b":[2,3]}` + "\r\n", "2", "4", "4", "2 4"},
		{"bom", "\ufeffa=1\u00a0", "1", "2", "2", "1 2"},
		{"long", long + "1" + long, "1", "2", "2", "1 2"},
		{"indentation", "{\n\t\"a\": 1\n}", "\t", "  ", "  ", `\u{9} \u{20}\u{20}`},
		{"no-break", "a: 1", " ", "\u00a0", "\u00a0", `\u{20} \u{a0}`},
	} {
		key := "bytes/" + c.name
		put(t, store, key, c.value)
		p.visit("#/keys/bytes/?key=" + key)
		p.press("Edit")
		p.await(`document.querySelector("textarea")`)
		p.fill("value", strings.Replace(eval[string](p, `document.querySelector("textarea").value`), c.old, c.typed, 1))
		p.press("Review the change")
		p.sees("This will change:")
		if got := eval[string](p, `[...document.querySelectorAll(".diff mark")].map((e) => e.innerText).join(" ")`); got != c.marked || len(p.text(".diff")) > 500 {
			t.Errorf("%s: the review marks %q, want %q, in a short text:\n%s", c.name, got, c.marked, p.text(".diff"))
		}
		p.press("Save")
		p.sees("written 2 times")
		if got, want := contents(t, store, key)[key], strings.Replace(c.value, c.old, c.saved, 1); got != want {
			t.Errorf("%s: the page has saved %.80q, want %.80q", c.name, got, want)
		}
	}

	// Of all short texts, each keeps its bytes, and each two have a difference that contains both.
	wrong := eval[[]string](p, `Promise.all([import("./value.js"), import("./diff.js")]).then(([{editable, parse, valueDifference}, {compare}]) => {
		const texts = (n) => n === 0 ? [""] : ["", ...texts(n - 1).flatMap((text) => [..."a \r\n"].map((c) => text + c))];
		const isRight = (a, b) => {
			const runs = compare([...a], [...b]);
			return runs.flatMap((run) => run.old).join("") === a && runs.flatMap((run) => run.now).join("") === b &&
				runs.every(({isSame, old, now}) => isSame === (old.join() === now.join())) && (a === b) !== Boolean(valueDifference(a, b).querySelector("ins, del"));
		};
		return [...texts(5).filter((text) => parse(editable(text)) !== text), ...texts(3).flatMap((a) => texts(3).filter((b) => !isRight(a, b)).map((b) => a + "|" + b))];
	})`)
	if len(wrong) > 0 {
		t.Errorf("the editor or the review is wrong for %.200q", wrong)
	}
}

// testNames checks that a name as the page shows it leads to that name in each field.
func testNames(t *testing.T, member string, store *clientv3.Client) {
	p := open(t, member, "#/keys/")
	for folder, shown := range map[string]string{
		`mnt-my\x2ddata.mount`: `mnt-my\x2ddata.mount`, `C:\x86`: `C:\x86`, `\u{a0}`: `\u{5c}u{a0}`, "ü\xff": `ü\x{ff}`,
		"a b": "a b", "a  b": `a\u{20}\u{20}b`, "a\u00a0b": `a\u{a0}b`, " a": `\u{20}a`, "e\u0301": `e\u{301}`,
	} {
		prefix := "names/" + folder + "/"
		put(t, store, prefix+"state", "active")
		p.visit("#/keys/names/")
		p.press(shown + "/")
		p.sees("active")
		p.press("New key…")
		p.fill("key", eval[string](p, `document.querySelector("[name=key]").value`)+"owner")
		p.confirm("Continue")
		p.fill("value", "alice")
		p.press("Review the change")
		p.press("Save")
		p.sees("written 1 time")
		if got := contents(t, store, prefix); got[prefix+"owner"] != "alice" {
			t.Errorf("after a new key, the folder %q has %q", prefix, got)
		}
		p.visit("#/keys/names/")
		p.submit("find", shown+"/owner")
		p.sees("Found 1.")
		p.visit("#/space/")
		p.press("Set a limit…")
		p.fill("prefix", "names/"+shown+"/")
		p.fill("keys", "2")
		p.confirm("Set the limit")
		if _, err := store.Put(harness.Context(t), prefix+"third", ""); err == nil {
			t.Errorf("the folder %q has not got its limit", prefix)
		}
	}
	p.press("Set a limit…")
	p.fill("prefix", "names/ ")
	p.sees(`Write names/\u{20} if it is, and names/ if not.`)

	wrong := eval[[]string](p, `import("./bytes.js").then(({name, typed}) => {
		const names = (n) => n === 0 ? [""] : names(n - 1).flatMap((bytes) => $1.map((part) => bytes + part));
		return names(4).filter((bytes) => typed(name(bytes)) !== bytes);
	})`, []string{"", `\`, "x", "U", "{20}", "ff", " ", "\n", "\u00c2", "\u00a0", "\u00cc\u0081"})
	if len(wrong) > 0 {
		t.Errorf("these names are others when they are typed as shown: %.200q", wrong)
	}
}

// chooseFile begins an import.
func (p *page) chooseFile(content []byte) {
	p.Helper()
	p.press("Import…")
	eval[any](p, `{
		const chosen = new DataTransfer();
		chosen.items.add(new File([Uint8Array.from(atob($1), (c) => c.charCodeAt(0))], "keys.json"));
		document.querySelector("[type=file]").files = chosen.files;
	}`, content)
	p.press("Compare")
}

// testImportOfGet imports what the manual's export has written.
func testImportOfGet(t *testing.T, member string, store *clientv3.Client) {
	want := map[string]string{"exported/text": "Köln\n", "exported/empty": "", "exported/\xff": "\x00\xfe"}
	for key, value := range want {
		put(t, store, key, value)
	}
	get := []string{"--endpoints", member, "get", "exported/", "--prefix", "-w", "json"}
	export := harness.MustRun(t, harness.Coordctl, get...)
	names := harness.MustRun(t, harness.Coordctl, append(get, "--keys-only")...)
	_, err := store.Delete(harness.Context(t), "exported/", clientv3.WithPrefix())
	testenv.Must(t, err)

	p := open(t, member, "#/keys/exported/")
	p.chooseFile([]byte(export))
	p.confirm("Import")
	if got := contents(t, store, "exported/"); !maps.Equal(got, want) {
		t.Errorf("the imported keys are %q, want %q", got, want)
	}
	p.chooseFile([]byte(names))
	p.sees("The file has no values.")
}

// TestOddFiles imports files that are JSON, but not quite what Export or coordctl get writes.
func TestOddFiles(t *testing.T) {
	c := start(t, 1)
	p := open(t, c.Members[0].ClientURL, "#/keys/")
	for content, result := range map[string]string{
		`{"header":{},"kvs":null}`:   "The file has no keys",
		`{"header":{},"kvs":[]}`:     "The file has no keys",
		`{"header":{}}`:              "The file has no keys",
		`{"keys":[]}`:                "The file has no keys",
		`{"header":{},"kvs":{}}`:     `"kvs" in the file is not a list`,
		`{"header":{},"kvs":"a"}`:    `"kvs" in the file is not a list`,
		`{"header":{},"kvs":[null]}`: `Entry 1 of the file needs "key" and "value" in base64`,
		`{"header":{},"kvs":[{"key":"YQ==","value":"YQ=="},7]}`:           "Entry 2",
		`{"header":{},"kvs":[{"key":"app/ü","value":"YQ=="}]}`:            "Entry 1",
		`{"header":{},"kvs":[{"key":"YQ==","value":{}}]}`:                 "Entry 1",
		`{"header":{},"kvs":[{"key":"YQ==","value":null}]}`:               "without --keys-only",
		`{"header":{},"kvs":[{"key":"YQ==","value":"YQ==","lease":"0"}]}`: "Import 1 key?",
		`{"header":{},"keys":[{"key":"a","value":"a"}]}`:                  "Import 1 key?",
		`{"keys":null}`:              `no list "keys"`,
		`{"keys":[[]]}`:              "Entry 1",
		`[]`:                         `no list "keys"`,
		`"keys"`:                     `no list "keys"`,
		"{}\n{}":                     "see its line 2",
		strings.Repeat("[", 100_000): "see its line 1",
	} {
		p.chooseFile([]byte(content))
		p.sees(result)
		p.confirm("Cancel")
	}
}

func testWindowsFiles(t *testing.T, member string, store *clientv3.Client) {
	file := func(key string) string {
		return "{\"keys\": [\r\n{\"key\": \"windows/" + key + "\", \"value\": \"Köln\"}\r\n]}\r\n"
	}
	wide := func(order binary.ByteOrder, text string) []byte {
		encoded, err := binary.Append(nil, order, utf16.Encode([]rune(text)))
		testenv.Must(t, err)
		return encoded
	}
	p := open(t, member, "#/keys/windows/")
	for _, content := range [][]byte{
		[]byte("\ufeff" + file("a")), wide(binary.LittleEndian, "\ufeff"+file("b")), wide(binary.BigEndian, "\ufeff"+file("c")), []byte(file("d")),
	} {
		p.chooseFile(content)
		p.confirm("Import")
	}
	if got, want := contents(t, store, "windows/"), map[string]string{"windows/a": "Köln", "windows/b": "Köln", "windows/c": "Köln", "windows/d": "Köln"}; !maps.Equal(got, want) {
		t.Errorf("the imported keys are %q, want %q", got, want)
	}
	for content, problem := range map[string]string{
		strings.Replace(file("e"), "ö", "\xf6", 1): "Save it as UTF-8", file(`C:\dir`): "line 2. A backslash must be written twice.",
		string(wide(binary.LittleEndian, file("f"))):                                                      "Save it as UTF-8",
		string(wide(binary.LittleEndian, `{"keys": []}`)):                                                 "It has null characters: save the file as UTF-8",
		strings.Replace(string(wide(binary.LittleEndian, "\ufeff"+file("g"))), "\xf6\x00", "\x00\xd8", 1): "Save it as UTF-8", // half of a surrogate pair
		"{“keys”: []}": "curly quotes", "{\"keys\":\u00a0[]}": "no-break space", "\ufeff": "The file is empty.",
	} {
		p.chooseFile([]byte(content))
		p.sees(problem)
		p.confirm("Cancel")
	}
}

// testFields checks that fields say what the member has understood, and that this is what is set.
func testFields(t *testing.T, member string, _ *clientv3.Client) {
	p := open(t, member, "#/space/fields/")
	p.press("Set a limit…")
	p.fill("bytes", "0.5")
	p.await(`document.querySelector(".echo .bad")`)
	p.fill("bytes", "1,5GB")
	p.sees("1.4 GiB, which is 1,500,000,000 bytes")
	p.fill("keys", "010")
	p.photograph("limit")
	p.confirm("Set the limit")
	p.sees("fields/ have a limit of 10 keys and 1.4 GiB (1,500,000,000 bytes).")

	p.visit("#/rollouts/fields")
	p.press("Start…")
	p.fill("machines", ",")
	p.sees("has no name")
	p.fill("at", "2099-01-02 2am")
	p.sees("2099-01-02 02:00")
}
