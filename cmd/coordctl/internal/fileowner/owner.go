// Package fileowner finds and sets the owners of files, for the commands that root runs on behalf of a service.
package fileowner

import (
	"os/user"
	"strconv"
)

// ServiceUser is the account under which the packages run coordd.
const ServiceUser = "coordd"

// Account is a user and a group.
type Account struct{ UID, GID int }

// IsRoot reports whether the user is root.
func (a Account) IsRoot() bool { return a.UID == 0 }

func (a Account) String() string {
	id := strconv.Itoa(a.UID)
	if u, err := user.LookupId(id); err == nil {
		return u.Username
	}
	return id
}

// Service returns the account of the packaged units, or root on a machine without it.
func Service() Account {
	u, err := user.Lookup(ServiceUser)
	if err != nil {
		return Account{}
	}
	uid, errUser := strconv.Atoi(u.Uid)
	gid, errGroup := strconv.Atoi(u.Gid)
	if errUser != nil || errGroup != nil {
		return Account{}
	}
	return Account{uid, gid}
}
