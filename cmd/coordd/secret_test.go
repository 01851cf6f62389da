package main

import (
	"os"
	"strings"
	"testing"

	"github.com/coordd/coordd/coordd"
)

func TestEmptySecretIsNoted(t *testing.T) {
	const inFile = "secret-file in c.yaml"
	for _, c := range []struct {
		flag, variable, file string
		empty, secret        string
		refused              bool
	}{
		{},
		{flag: "--secret-file=", variable: "COORDD_SECRET_FILE=s", refused: true},
		{flag: "--secret-file= ", refused: true},
		{variable: "COORDD_SECRET_FILE=", empty: "COORDD_SECRET_FILE"},
		{variable: "COORDD_SECRET_FILE=null", empty: "COORDD_SECRET_FILE"},
		{variable: "ETCD_SECRET_FILE= ", empty: "ETCD_SECRET_FILE"},
		{file: "secret-file:", empty: inFile},
		{file: "secret-file: ''", empty: inFile},
		{file: "secret-file: ' '", empty: inFile},
		{file: "secret-file: []", empty: inFile},
		{flag: "--secret-file=s", variable: "COORDD_SECRET_FILE=", secret: "s"},
		{variable: "COORDD_SECRET_FILE=", file: "secret-file: s", secret: "s"},
		{variable: "COORDD_SECRET_FILE=s", file: "secret-file:", secret: "s"},
	} {
		t.Run(c.flag+","+c.variable+","+c.file, func(t *testing.T) {
			t.Chdir(t.TempDir())
			if err := os.WriteFile("c.yaml", []byte("name: a\n"+c.file), 0o600); err != nil {
				t.Fatal(err)
			}
			if name, value, ok := strings.Cut(c.variable, "="); ok {
				t.Setenv(name, value)
			}
			cfg, flags := settings{Config: coordd.Defaults()}, newFlagSet()
			bindFlags(flags, &cfg)
			if err := flags.Parse([]string{"--config-file=c.yaml", c.flag}); err != nil {
				t.Fatal(err)
			}
			_, err := cfg.read(flags)
			if (err != nil) != c.refused || err == nil && (cfg.EmptySecretSetting != c.empty || cfg.SecretFile != c.secret) {
				t.Errorf("the empty setting is %q, the secret %q, the error %v", cfg.EmptySecretSetting, cfg.SecretFile, err)
			}
		})
	}
}
