package tlssecrets

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"net/url"
	"strings"
	"time"
)

const (
	requestTimeout = 30 * time.Second
	// maxResponseBytes limits an answer. A Secret has at most 1 MiB of data.
	maxResponseBytes = 4 << 20
)

var (
	errMissing = errors.New("not found")
	errExists  = errors.New("it exists")
)

// ParseServer parses the URL of an API server. An IPv6 address before the port may lack its brackets, because a manifest
// cannot add them to KUBERNETES_SERVICE_HOST.
func ParseServer(text string) (*url.URL, error) {
	address, secure := strings.CutPrefix(text, "https://")
	if at := strings.LastIndexByte(address, ':'); at > 0 && net.ParseIP(address[:at]) != nil {
		address = net.JoinHostPort(address[:at], address[at+1:])
	}
	u, err := url.Parse("https://" + address)
	if err != nil || !secure || u.Host == "" {
		return nil, fmt.Errorf("needs a URL that begins with https://, but got %q", text)
	}
	return u, nil
}

// API reads and creates the Secrets of one namespace.
type API struct {
	client  *http.Client
	secrets *url.URL
	token   string
}

// NewAPI returns a client of an API server. account has the files of a service account, as in a pod: token, namespace
// and ca.crt.
func NewAPI(server *url.URL, account fs.FS) (*API, error) {
	files := map[string][]byte{}
	for _, name := range []string{"token", "namespace", "ca.crt"} {
		content, err := fs.ReadFile(account, name)
		if err != nil {
			return nil, err
		}
		files[name] = bytes.TrimSpace(content)
	}
	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM(files["ca.crt"]) {
		return nil, errors.New("ca.crt contains no certificate")
	}
	return &API{
		client:  &http.Client{Timeout: requestTimeout, Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}, DisableKeepAlives: true}},
		secrets: server.JoinPath("api/v1/namespaces", string(files["namespace"]), "secrets"),
		token:   string(files["token"]),
	}, nil
}

// typeTLS is the type of a Secret with the keys tls.crt and tls.key.
const typeTLS = "kubernetes.io/tls"

type metadata struct {
	Name string `json:"name"`
}

type secret struct {
	Metadata metadata `json:"metadata"`
	Type     string   `json:"type"`
	Data     pair     `json:"data"`

	isNew bool // this run has made it
}

func (s *secret) String() string {
	if s.isNew {
		return "a new " + s.Metadata.Name
	}
	return s.Metadata.Name
}

// get returns a Secret, or errMissing.
func (a *API) get(ctx context.Context, name string) (*secret, error) {
	s := new(secret)
	if err := a.call(ctx, http.MethodGet, name, nil, s); err != nil {
		return nil, fmt.Errorf("read Secret %s: %w", name, err)
	}
	s.Metadata.Name = name
	return s, nil
}

// create stores a Secret, or returns errExists.
func (a *API) create(ctx context.Context, s *secret) error {
	body, _ := json.Marshal(s) // it has only strings and bytes
	if err := a.call(ctx, http.MethodPost, "", body, nil); err != nil {
		return fmt.Errorf("create Secret %s: %w", s.Metadata.Name, err)
	}
	return nil
}

// call sends a request for one Secret, or for all if name is empty. It decodes the answer into found, unless that is nil.
func (a *API) call(ctx context.Context, method, name string, body []byte, found *secret) error {
	request, err := http.NewRequestWithContext(ctx, method, a.secrets.JoinPath(name).String(), bytes.NewReader(body))
	if err != nil {
		return err
	}
	request.Header.Set("Authorization", "Bearer "+a.token)
	request.Header.Set("Content-Type", "application/json")
	response, err := a.client.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	answer := json.NewDecoder(io.LimitReader(response.Body, maxResponseBytes))
	switch {
	case response.StatusCode == http.StatusNotFound && method == http.MethodGet:
		return errMissing
	case response.StatusCode == http.StatusConflict:
		return errExists
	case response.StatusCode >= http.StatusMultipleChoices:
		var status struct{ Message string }
		_ = answer.Decode(&status) // a proxy may answer with other text
		return fmt.Errorf("the API server answers: %s", cmp.Or(status.Message, response.Status))
	case found != nil:
		return answer.Decode(found)
	}
	return nil
}
