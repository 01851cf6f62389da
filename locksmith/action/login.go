package action

import (
	"cmp"
	"slices"
	"strings"

	"github.com/coordd/coordd/locksmith/config"
	"github.com/coordd/coordd/locksmith/setting"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/recipes/credentials"
)

// EndpointsFor returns the endpoints for a caller who has given a credentials directory or a secret, but no endpoints.
func (m *Machine) EndpointsFor(c *slots.ClientConfig) ([]string, error) {
	if c.Credentials != "" {
		folder, err := credentials.Read(c.Credentials)
		if err != nil {
			return nil, err
		}
		return folder.Endpoints, nil
	}

	if c.SecretFile == m.Agent.Store.SecretFile {
		return m.Agent.Store.Endpoints, nil
	}
	return []string{config.LocalMember}, nil
}

// LendCredentials adds the agent's credentials to c, where that is safe. c has no credentials directory and no secret.
// withheld says why they were left out, or is empty.
func (m *Machine) LendCredentials(c *slots.ClientConfig) (withheld string) {
	store := &m.Agent.Store
	isOther := func(endpoint string) bool { return !slices.ContainsFunc(store.Endpoints, sameEndpoint(endpoint)) }
	switch {
	case store.IsProtected():
		return m.lendFolderOrSecret(c)
	case !slices.ContainsFunc(c.Endpoints, isOther):
		return m.lendCertificateAndUser(c)
	case store.Username != "" || store.CertFile != "":
		return "The credentials of locksmithd are only for its endpoints: " + strings.Join(store.Endpoints, ", ") + "."
	}
	return ""
}

func sameEndpoint(a string) func(string) bool {
	return func(b string) bool { return strings.TrimSuffix(a, "/") == strings.TrimSuffix(b, "/") }
}

// lendFolderOrSecret adds the agent's credentials directory or secret, unless flags describe another store. Both are safe
// for any endpoint, because they accept only members of their own cluster.
func (m *Machine) lendFolderOrSecret(c *slots.ClientConfig) (withheld string) {
	store := &m.Agent.Store
	path := cmp.Or(store.Credentials, store.SecretFile)
	if setting.HasPlain(c.Endpoints) {
		return path + " is not used, because an endpoint begins with http://."
	}
	if c.CAFile != "" || c.CertFile != "" {
		return path + " is not used, because a CA or a certificate is given."
	}

	c.Credentials, c.SecretFile = store.Credentials, store.SecretFile
	hasOwnLogin := c.Username != "" || c.Password != ""
	if !hasOwnLogin && m.Agent.Password != "" {
		c.Username, c.Password = store.Username, m.Agent.Password
	}
	return ""
}

// lendCertificateAndUser adds those credentials of the agent that this user may read. A caller who gives a certificate or
// another user acts as that, and does not get the agent's user.
func (m *Machine) lendCertificateAndUser(c *slots.ClientConfig) (withheld string) {
	const forbidden = "This user cannot read the credentials of locksmithd: run this as root, or give your own."
	store := m.Agent.Store

	c.CAFile = cmp.Or(c.CAFile, store.CAFile)
	if c.CertFile != "" || c.KeyFile != "" {
		return ""
	}
	if setting.IsReadable(store.CertFile) && setting.IsReadable(store.KeyFile) {
		c.CertFile, c.KeyFile = store.CertFile, store.KeyFile
	} else if store.CertFile != "" {
		withheld = forbidden
	}

	isOtherUser := c.Username != "" && c.Username != store.Username
	if store.Username == "" || isOtherUser {
		return withheld
	}

	store.Password = config.Secret(m.Agent.Password)
	ofAgent, _ := store.ClientConfig() // after an error it has no password
	c.Password = cmp.Or(c.Password, ofAgent.Password)
	if c.Password == "" {
		return forbidden
	}
	c.Username = store.Username
	return withheld
}
