package main

import (
	"cmp"
	"fmt"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/coordd/coordd/coordd/secret"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/proto/reserved"
	"github.com/coordd/coordd/proto/storeerr"
	"github.com/coordd/coordd/recipes/credentials"
	"github.com/coordd/coordd/recipes/input"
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

// rights returns the least powerful built-in role that permits a command, once its command line is parsed.
type rights func() (role string)

func needsReboots() string  { return reserved.RoleReboots }
func needsOperator() string { return reserved.RoleOperator }

// needsOperatorIf is for a command that needs the role operator only with some arguments or flags.
func needsOperatorIf(applies func() bool) rights {
	return func() string {
		if applies() {
			return reserved.RoleOperator
		}
		return reserved.RoleReboots
	}
}

// neededRole returns the least powerful built-in role that permits the command line.
func (s *session) neededRole() string {
	if needs := s.declared[s.cmd].Needs; needs != nil {
		return needs()
	}
	return reserved.RoleReboots
}

func (s *session) grantLine() string {
	grant := "coordctl credentials grant " + input.ShellWord(s.userName()) + " --role " + s.neededRole()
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
