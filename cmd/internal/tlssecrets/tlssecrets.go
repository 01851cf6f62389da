// Package tlssecrets creates the certificates of a cluster as Secrets of Kubernetes.
//
// Each Secret has the keys tls.crt, tls.key and ca.crt, like those of cert-manager. A CA is stored before it signs
// anything, and no Secret is ever changed. So a run can be interrupted and repeated.
package tlssecrets

import (
	"context"
	"crypto/tls"
	"crypto/x509"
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

// Create creates the Secrets that are missing. Members have a CA of their own, so that no client can act as one.
func Create(ctx context.Context, api *API, c Config) error {
	server, client := x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth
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
		outcome := "exists"
		_, err := api.ensure(ctx, name, func() (pair, error) {
			outcome = "created"
			issuer, err := api.ensure(ctx, ca, func() (pair, error) { return newCA(ca) })
			if err != nil {
				return pair{}, err
			}
			return issuer.issue(wanted.commonName, wanted.hosts, wanted.usages)
		})
		if err != nil {
			return err
		}
		fmt.Fprintf(c.Report, "Secret %s %s\n", name, outcome)
	}
	return nil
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
func (p pair) issue(commonName string, hosts []string, usages []x509.ExtKeyUsage) (issued pair, err error) {
	issuer, err := tls.X509KeyPair(p.Cert, p.Key)
	if err != nil {
		return issued, fmt.Errorf("read its authority: %w", err)
	}
	ca := certs.CA{Cert: issuer.Leaf, Pair: issuer}
	signed, err := ca.Issue(commonName, func(c *x509.Certificate) {
		c.ExtKeyUsage = usages
		certs.SetHosts(c, hosts...)
	})
	if err == nil {
		issued.Cert, issued.Key, err = certs.Encode(signed)
	}
	issued.CA = p.Cert
	return issued, err
}
