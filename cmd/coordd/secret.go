package main

import (
	"errors"
	"os"

	"github.com/spf13/pflag"

	"github.com/coordd/coordd/cmd/internal/environment"
)

// checkSecretFlag refuses an empty --secret-file. Call it before the environment and the file set flags.
func (cfg *settings) checkSecretFlag(flags *pflag.FlagSet) error {
	if flags.Changed("secret-file") && yamlWord(cfg.SecretFile) == "" {
		return errors.New("--secret-file is empty: give the file from 'coordctl secret new', or leave the setting out")
	}
	return nil
}

// noteEmptySecret finds a variable or a key for the secret that names no file. Other empty settings count as unset.
func (cfg *settings) noteEmptySecret(flags *pflag.FlagSet) {
	if yamlWord(cfg.SecretFile) != "" {
		return
	}
	cfg.SecretFile = ""
	for _, variable := range []string{"COORDD_SECRET_FILE", "ETCD_SECRET_FILE"} {
		if _, isSet := os.LookupEnv(variable); isSet {
			cfg.EmptySecretSetting = variable
			return
		}
	}
	if f := flags.Lookup("secret-file"); f.Changed || environment.EmptyIn(f) != "" {
		cfg.EmptySecretSetting = "secret-file in " + cfg.configFile
	}
}
