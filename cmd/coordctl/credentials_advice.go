package main

import (
	"cmp"
	"fmt"
	"regexp"
	"strings"
)

// lockGrantAdvice says how a user gets the lock, and every other recipe, of a name. user is "" if it is unknown.
func lockGrantAdvice(user, name string) string {
	return "an administrator permits this name with " + grantLine(user, "--lock-prefix", name+"/")
}

// etcdLayoutGrantAdvice says how a user gets the keys of a name in both layouts.
func etcdLayoutGrantAdvice(user, name string) string {
	return "an administrator permits this name in etcd's layout too with " + grantLine(user, "--prefix", name+"/")
}

// viewerGrantAdvice says how a user gets to see all holders.
func viewerGrantAdvice(user string) string {
	return "an administrator lets this user see all holders with " + grantLine(user, "--role", roleLockViewer)
}

func grantLine(user, flag, value string) string {
	return fmt.Sprintf("`coordctl credentials grant %s %s %s`", shellWord(cmp.Or(user, "USER")), flag, shellWord(value))
}

var plainWord = regexp.MustCompile(`^[\w/.:,=@-]+$`)

// shellWord quotes a text for a shell, if it needs that.
func shellWord(text string) string {
	if plainWord.MatchString(text) {
		return text
	}
	return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'"
}

// adviseOnDeniedLock names the grant that a command for locks or other recipes lacks. It returns "" for other commands.
func (r request) adviseOnDeniedLock() string {
	config, err := r.shared()
	if err != nil {
		return ""
	}
	_, path, _ := strings.Cut(r.cmd.CommandPath(), " ")
	group, _, _ := strings.Cut(path, " ")
	name := r.arg(0)
	switch group {
	case "run":
		name = r.cmd.Flag("lock").Value.String()
	case "lock", "locks", "elect", "semaphore", "barrier", "latch":
	default:
		return ""
	}
	switch {
	case r.changed("prefix"): // no role of ours has those keys
		return ""
	case path == "locks" && r.cmd.Flag("kind").Value.String() == "queue": // a viewer may not read their items
		return lockGrantAdvice(config.Username, cmp.Or(name, "NAME"))
	case path == "locks", path == "semaphore status":
		return viewerGrantAdvice(config.Username)
	case group == "locks" && strings.HasPrefix(name, recipesPrefix): // a key, not a name
		return lockGrantAdvice(config.Username, "NAME")
	case name == startSlotsName && (group == "semaphore" || r.changed("slots")):
		return "this semaphore has locksmith's start slots, and needs --role reboots or --locks; choose another name for your own"
	case r.changed("etcd-layout") && r.cmd.Flag("etcd-layout").Value.String() == "true":
		return etcdLayoutGrantAdvice(config.Username, name)
	}
	return lockGrantAdvice(config.Username, name)
}
