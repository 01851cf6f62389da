package credentials

import (
	"cmp"
	"encoding/binary"
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"unicode/utf16"
)

func encode(text, encoding string) string {
	if encoding == "" {
		return text
	}
	var content []byte
	for _, unit := range utf16.Encode([]rune(text)) {
		content = binary.LittleEndian.AppendUint16(content, unit)
		if encoding == "latin1" {
			content = content[:len(content)-1]
		}
	}
	return string(content)
}

// valuesOf reads a folder, and returns what it has made of one file.
func valuesOf(dir, file string) ([]string, error) {
	f, err := Read(dir)
	if err != nil {
		return nil, err
	}
	current, err := readLogin(dir)
	if err != nil {
		return nil, err
	}
	return map[string][]string{UserFile: {f.User}, PasswordFile: current.passwords, EndpointsFile: f.Endpoints}[file], nil
}

func TestGrammar(t *testing.T) {
	var grammar struct {
		CA     string
		Folder map[string]string
		Cases  []struct {
			File, Text, Encoding, Error string
			ErrorInGo                   string `json:"error_in_go"`
			Want                        []string
		}
	}
	content, err := os.ReadFile("testdata/folders.json")
	if err != nil {
		t.Fatal(err)
	}
	if err := json.Unmarshal(content, &grammar); err != nil {
		t.Fatal(err)
	}
	expand := strings.NewReplacer("$CA", grammar.CA).Replace
	for _, c := range grammar.Cases {
		dir := t.TempDir()
		for name, text := range grammar.Folder {
			write(t, dir, name, expand(text))
		}
		write(t, dir, c.File, encode(expand(c.Text), c.Encoding))
		got, err := valuesOf(dir, c.File)
		if want := cmp.Or(c.ErrorInGo, c.Error); want != "" {
			if wrong, ok := errors.AsType[*fs.PathError](err); !ok || wrong.Path != filepath.Join(dir, c.File) || wrong.Err.Error() != want {
				t.Errorf("%s with %q: %v, want the error %q", c.File, c.Text, err, want)
			}
		} else if err != nil || !slices.Equal(got, c.Want) {
			t.Errorf("%s with %q: %q, %v, want %q", c.File, c.Text, got, err, c.Want)
		}
	}
}
