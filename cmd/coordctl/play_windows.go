package main

import (
	"errors"

	"github.com/spf13/cobra"
)

func newPlayCommand() *cobra.Command {
	return &cobra.Command{
		Use: "play", Hidden: true, DisableFlagParsing: true, Annotations: map[string]string{offline: "yes"},
		RunE: func(*cobra.Command, []string) error {
			return errors.New("the playground needs coordd, which does not run on Windows: use Linux or WSL")
		},
	}
}
