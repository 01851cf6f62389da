package daemon

import (
	"crypto/sha256"
	"errors"
	"fmt"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/locksmith/config"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/proto/reserved"
	"github.com/coordd/coordd/proto/storeerr"
	"github.com/coordd/coordd/recipes/input"
)

// login is all that a [store] is made from. It is zero if nothing asks the store.
type login struct {
	client        slots.ClientConfig
	authorities   [sha256.Size]byte // digest of the CA file, which a client reads only once
	prefix, group string            // "": the machine reboots without a slot
}

func loginOf(c *config.Config) (l login, err error) {
	takesSlot := c.Strategy == config.StrategySlot
	if !takesSlot && !c.Blockers.Quorum {
		return l, nil
	}
	if takesSlot {
		l.prefix, l.group = c.Store.Prefix, c.Machine.Group
	}
	if pem, err := input.ReadFile(c.Store.CAFile, input.MaxListBytes); err == nil { // otherwise there is none, or the client reports the error
		l.authorities = sha256.Sum256(pem)
	}
	l.client, err = c.Store.ClientConfig()
	l.client.Paced = true
	return l, err
}

// store is the agent's access to the store.
type store struct {
	login  login
	client *clientv3.Client // nil: nothing asks the store
	group  *slots.Group     // nil: the machine reboots without a slot
}

// errNoLogin says nothing against the credentials.
var errNoLogin = errors.New("the store does not answer the login")

// errNeedsRole is the advice for an agent that the store refuses.
var errNeedsRole = errors.New("store.credentials, or store.username with its password, must name a user with the role " + reserved.RoleReboots)

func openStore(l login) (s *store, err error) {
	s = &store{login: l}
	if len(l.client.Endpoints) > 0 {
		s.client, err = slots.NewClient(l.client)
	}
	if storeerr.IsTransient(err) {
		return s, fmt.Errorf("%w: %w", errNoLogin, err)
	}
	if storeerr.IsAccess(err) {
		return s, fmt.Errorf("%w; %w", err, errNeedsRole)
	}
	if err == nil && l.group != "" {
		s.group, err = slots.NewGroup(s.client, l.prefix, l.group)
	}
	return s, err
}

// openStoreUnanswered is openStore for a store that does not answer the login. The client logs in when it does.
func openStoreUnanswered(l login) (*store, error) {
	later := l
	later.client.LogsInLater = true
	s, err := openStore(later)
	s.login = l // so that the same settings share it
	return s, err
}

func (s *store) close() {
	if s.client != nil {
		s.client.Close()
	}
}
