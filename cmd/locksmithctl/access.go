package main

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/spf13/pflag"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/coordd/coordd/coordd/secret"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/proto/reserved"
	"github.com/coordd/coordd/proto/storeerr"
	"github.com/coordd/coordd/recipes/credentials"
)

// adviseOnAccess names the flag or role that a refused command lacks.
func (s *session) adviseOnAccess(err error) string {
	folder := s.client.Credentials
	switch {
	case folder != "" && storeerr.Is(err, rpctypes.ErrAuthFailed):
		return "The user was deleted, or has another password than that in " + folder + ". Run 'coordctl credentials new' or 'renew' on a member."
	case storeerr.Is(err, rpctypes.ErrAuthFailed):
		return "Check --etcd-username and --etcd-password."
	case folder != "" && storeerr.Is(err, rpctypes.ErrUserEmpty):
		return "User authentication is disabled, so only the holder of the secret is served. Run 'coordctl auth enable' on a member."
	case isOfServices(s.cmd) && storeerr.Is(err, rpctypes.ErrUserEmpty):
		return "Give --etcd-username and --etcd-password, or --credentials. For a unit, set LOCKSMITHCTL_ETCD_USERNAME and " +
			"LOCKSMITHCTL_ETCD_PASSWORD in /etc/locksmith/services/UNIT.env."
	case isOfServices(s.cmd):
		return s.adviseOnServiceAccess()
	case folder != "" && storeerr.KindOf(err) == storeerr.Denied:
		return fmt.Sprintf("The credentials in %s lack the role %s. As root on a member, give --secret-file %s instead.\n"+
			"Elsewhere, give other --credentials, or have the role granted: %s", folder, s.neededRole(), secret.DefaultFile, s.grantLine())
	}
	keys := s.prefix() + "/"
	if isOfRollouts(s.cmd) {
		keys += " and " + slots.RolloutPrefix(s.prefix())
	}
	return "Give --etcd-username and --etcd-password of a user with read and write permission for keys that start with " + keys + ",\n" +
		"or --credentials with the role " + s.neededRole() + "."
}

// neededRole returns the least powerful built-in role that permits the command line.
func (s *session) neededRole() string {
	var needsOperator bool
	switch name := s.cmd.Name(); {
	case isOfRollouts(s.cmd):
		needsOperator = !slices.Contains([]string{"list", "status", "wait"}, name)
	case name == "set-max", name == "unhold", name == "require":
		needsOperator = true
	case name == "hold":
		needsOperator = s.cmd.Flags().NArg() > 0
	case name == "pause", name == "resume":
		needsOperator = groupUseOf(s.cmd) == ignoresGroup
	case name == "policy":
		s.cmd.LocalFlags().VisitAll(func(f *pflag.Flag) { needsOperator = needsOperator || f.Changed && f.Name != "cluster" })
	}
	if needsOperator {
		return reserved.RoleOperator
	}
	return reserved.RoleReboots
}

func (s *session) grantLine() string {
	grant := "coordctl credentials grant " + s.userName() + " --role " + s.neededRole()
	if s.prefix() != slots.DefaultPrefix {
		grant += " --locksmith-prefix " + s.prefix()
	}
	return grant
}

// userName returns the name of the caller, or a placeholder.
func (s *session) userName() string {
	if s.client.Username == "" && s.client.Credentials != "" {
		if folder, err := credentials.Read(s.client.Credentials); err == nil {
			return folder.User
		}
	}
	return cmp.Or(s.client.Username, "USER")
}
