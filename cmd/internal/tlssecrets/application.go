package tlssecrets

import (
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"regexp"
	"strings"
	"sync"

	"github.com/coordd/coordd/coordd/certs"
	"github.com/coordd/coordd/recipes/input"
)

// suffixLength is the number of random characters in the name of an application's user.
const suffixLength = 8

// applicationName fits into the name of a Secret and, with the suffix, into the 64 characters of a common name.
var applicationName = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^[a-z0-9]([a-z0-9-]{0,48}[a-z0-9])?$`) })

// CheckName returns an error unless an application can have the name.
func CheckName(name string) error {
	if !applicationName().MatchString(name) {
		return fmt.Errorf("%q cannot name a Secret: use at most 50 lowercase letters, digits and inner hyphens", name)
	}
	return nil
}

// Application has the credentials of one application. The certificate identifies it over gRPC, and the password over HTTP.
type Application struct {
	SecretName string
	// User ends in random characters. A certificate is valid for each user with its name, so no name may be used twice.
	User     string
	Password string

	certificate pair
}

// NewApplication returns new credentials. caSecret has the Secret of the clients' CA as JSON. That CA must be one of
// trusted, the CAs of the client port: a certificate of the members' CA would let the application act as a member.
// With needsUsers, the certificate is worthless while user authentication is disabled.
func NewApplication(name string, caSecret io.Reader, trusted *x509.CertPool, needsUsers bool) (*Application, error) {
	var ca secret
	if err := json.NewDecoder(input.Limit(caSecret, maxResponseBytes)).Decode(&ca); err != nil {
		return nil, fmt.Errorf("it is not a Secret in JSON: %w", err)
	}
	a := &Application{
		SecretName: name + "-coordd", // with the other order, the name "client" would replace root's Secret
		User:       name + "-" + strings.ToLower(rand.Text()[:suffixLength]),
		Password:   rand.Text(),
	}
	subject := pkix.Name{CommonName: a.User}
	if needsUsers {
		subject.OrganizationalUnit = []string{certs.NeedsUsers}
	}
	usages := []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}
	var err error
	if a.certificate, err = ca.Data.issue(subject, nil, usages); err != nil {
		return nil, err
	}
	issued, err := tls.X509KeyPair(a.certificate.Cert, a.certificate.Key)
	if err != nil {
		return nil, err
	}
	_, err = issued.Leaf.Verify(x509.VerifyOptions{Roots: trusted, KeyUsages: usages})
	if _, unknown := errors.AsType[x509.UnknownAuthorityError](err); unknown {
		return nil, fmt.Errorf("the Secret %s is not the CA of this cluster's client port", &ca)
	} else if err != nil {
		return nil, err
	}
	return a, nil
}

// WriteSecret writes the manifest of the application's Secret. It names no namespace. Mounted, the Secret is a folder of
// credentials with these endpoints.
func (a *Application) WriteSecret(w io.Writer, endpoints []string) error {
	type data struct {
		pair
		User      []byte `json:"user"`
		Password  []byte `json:"password"`
		FolderCA  []byte `json:"ca.pem"`
		Endpoints []byte `json:"endpoints"`
	}
	files := data{
		pair: a.certificate, User: []byte(a.User), Password: []byte(a.Password),
		FolderCA: a.certificate.CA, Endpoints: []byte(strings.Join(endpoints, ",")),
	}

	return json.NewEncoder(w).Encode(struct {
		APIVersion string   `json:"apiVersion"`
		Kind       string   `json:"kind"`
		Metadata   metadata `json:"metadata"`
		Type       string   `json:"type"`
		Data       data     `json:"data"`
	}{"v1", "Secret", metadata{a.SecretName}, typeTLS, files})
}
