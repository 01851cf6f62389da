package input

import (
	"errors"
	"strings"
	"testing"
)

func TestParseFile(t *testing.T) {
	parse := func(text string) (string, error) {
		if value, _, _ := strings.Cut(text, " #"); value == "ok" {
			return value, nil
		}
		return "", errors.New("it is not ok")
	}
	for content, want := range map[string]string{
		"\ufeffok":           "ok",
		"ok # caf\xe9":       "ok",
		"\ufeffcafé":         "it is not ok",
		"ok\ncaf\xe9":        "line 2 is not in UTF-8: save it as UTF-8",
		"\xff\xfeo\x00k\x00": "it is in UTF-16: save it as UTF-8",
		"\xfe\xff\x00o\x00k": "it is in UTF-16: save it as UTF-8",
		"ok\no\x00k\x00":     "line 2 has null bytes, as text in UTF-16 does: save it as UTF-8",
	} {
		got, err := ParseFile([]byte(content), parse)
		if err != nil {
			got = err.Error()
		}
		if got != want {
			t.Errorf("%q gives %q, want %q", content, got, want)
		}
	}
}

func TestPEM(t *testing.T) {
	const text, binary = "-----BEGIN CERTIFICATE-----\r\n", "\x30\x82\x00\xff"
	for content, want := range map[string]string{text: text, "\ufeff" + text: text, binary: binary} {
		if got, err := PEM([]byte(content)); err != nil || string(got) != want {
			t.Errorf("PEM(%q) = %q, %v; want %q", content, got, err, want)
		}
	}
	wide := "\xfe\xff" + strings.ReplaceAll(text, "", "\x00")
	if _, err := PEM([]byte(wide)); err == nil || !strings.Contains(err.Error(), "UTF-16") {
		t.Errorf("PEM in UTF-16: %v", err)
	}
}
