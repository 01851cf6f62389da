// Package tlssecrets creates the certificates of a cluster and of its applications as Secrets of Kubernetes.
//
// Each Secret has the keys tls.crt, tls.key and ca.crt, like those of cert-manager. A CA is stored before its
// certificates, and no Secret is ever changed. So a run can be interrupted and repeated.
package tlssecrets

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"fmt"
	"io"

	"github.com/coordd/coordd/coordd/certs"
)

// Config says which Secrets to create.
type Config struct {
	Prefix    string    // of their names
	Hosts     []string  // names and addresses at which clients reach members
	PeerHosts []string  // those at which members reach each other
	Report    io.Writer // gets a line for each certificate
}

// Create creates the Secrets that are missing. Members have a CA of their own, so that no client can act as one. It
// stores nothing unless all Secrets, old and new, fit together.
func Create(ctx context.Context, api *API, c Config) error {
	const secrets = 5 // another run can be faster with each of them
	for attempt := 0; ; attempt++ {
		if err := create(ctx, api, c); !errors.Is(err, errExists) || attempt == secrets {
			return err
		}
	}
}

func create(ctx context.Context, api *API, c Config) error {
	server, client := x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth
	p := plan{api: api}
	var certificates []*secret
	for _, wanted := range []struct {
		name, ca, commonName string
		hosts                []string
		usages               []x509.ExtKeyUsage
	}{
		{"-peer", "-peer-ca", "coordd member", c.PeerHosts, []x509.ExtKeyUsage{server, client}},
		{"-server", "-ca", "coordd", c.Hosts, []x509.ExtKeyUsage{server}},
		{"-client", "-ca", "root", nil, []x509.ExtKeyUsage{client}},
	} {
		name, ca := c.Prefix+wanted.name, c.Prefix+wanted.ca
		s, err := p.ensure(ctx, name, func() (pair, error) {
			issuer, err := p.ensure(ctx, ca, func() (pair, error) { return newCA(ca) })
			if err != nil {
				return pair{}, err
			}
			return issuer.Data.issue(pkix.Name{CommonName: wanted.commonName}, wanted.hosts, wanted.usages)
		})
		if err != nil {
			return err
		}
		certificates = append(certificates, s)
	}
	if err := c.check(certificates[0], certificates[1], certificates[2]); err != nil {
		return fmt.Errorf("the Secrets do not fit together, and none was created: %w. Correct or add your own, or delete them to get new ones", err)
	}
	for _, s := range p.missing {
		if err := api.create(ctx, s); err != nil {
			return err
		}
	}
	for _, s := range certificates {
		outcome := "exists"
		if s.isNew {
			outcome = "created"
		}
		fmt.Fprintf(c.Report, "Secret %s %s\n", s.Metadata.Name, outcome)
	}
	return nil
}

// plan collects the Secrets to create.
type plan struct {
	api     *API
	missing []*secret // each CA comes before its certificates
}

// ensure returns a Secret. If it is missing, it plans one with the data that generate returns.
func (p *plan) ensure(ctx context.Context, name string, generate func() (pair, error)) (*secret, error) {
	for _, s := range p.missing {
		if s.Metadata.Name == name {
			return s, nil
		}
	}
	s, err := p.api.get(ctx, name)
	if !errors.Is(err, errMissing) {
		return s, err
	}
	s = &secret{Metadata: metadata{name}, Type: typeTLS, isNew: true}
	if s.Data, err = generate(); err != nil {
		return nil, fmt.Errorf("make the certificate for Secret %s: %w", name, err)
	}
	p.missing = append(p.missing, s)
	return s, nil
}

// pair is the data of a Secret, as PEM.
type pair struct {
	Cert []byte `json:"tls.crt"`
	Key  []byte `json:"tls.key"`
	CA   []byte `json:"ca.crt"`
}

func newCA(name string) (p pair, err error) {
	ca, err := certs.NewCA(name, nil)
	if err == nil {
		p.Cert, p.Key, err = certs.Encode(ca.Pair)
	}
	p.CA = p.Cert
	return p, err
}

// issue returns a new certificate that the CA p has signed.
func (p pair) issue(subject pkix.Name, hosts []string, usages []x509.ExtKeyUsage) (issued pair, err error) {
	issuer, err := tls.X509KeyPair(p.Cert, p.Key)
	if err != nil {
		return issued, fmt.Errorf("read its CA: %w", err)
	}
	ca := certs.CA{Cert: issuer.Leaf, Pair: issuer}
	signed, err := ca.Issue(subject.CommonName, func(c *x509.Certificate) {
		c.Subject = subject
		c.ExtKeyUsage = usages
		certs.SetHosts(c, hosts...)
	})
	if err == nil {
		issued.Cert, issued.Key, err = certs.Encode(signed)
	}
	issued.CA = p.Cert
	return issued, err
}
