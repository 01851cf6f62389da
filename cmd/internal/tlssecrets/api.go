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
	"net/http"
	"net/url"
	"time"
)

const (
	requestTimeout = 30 * time.Second
	// maxResponseBytes limits an answer. A Secret has at most 1 MiB of data.
	maxResponseBytes = 4 << 20
)

var errMissing = errors.New("not found")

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
		client:  &http.Client{Timeout: requestTimeout, Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}}},
		secrets: server.JoinPath("api/v1/namespaces", string(files["namespace"]), "secrets"),
		token:   string(files["token"]),
	}, nil
}

type secret struct {
	Metadata struct {
		Name string `json:"name"`
	} `json:"metadata"`
	Type string `json:"type"`
	Data pair   `json:"data"`
}

// ensure returns the content of a Secret. If the Secret is missing, it stores what create returns.
func (a *API) ensure(ctx context.Context, name string, create func() (pair, error)) (pair, error) {
	var s secret
	err := a.call(ctx, http.MethodGet, name, nil, &s)
	if err == nil {
		return s.Data, nil
	} else if !errors.Is(err, errMissing) {
		return pair{}, fmt.Errorf("read Secret %s: %w", name, err)
	}
	s.Metadata.Name, s.Type = name, "kubernetes.io/tls"
	if s.Data, err = create(); err != nil {
		return pair{}, fmt.Errorf("make the certificate for Secret %s: %w", name, err)
	}
	body, _ := json.Marshal(s)                                          // it has only strings and bytes
	if err := a.call(ctx, http.MethodPost, "", body, nil); err != nil { // also if the Secret exists now
		return pair{}, fmt.Errorf("create Secret %s: %w", name, err)
	}
	return s.Data, nil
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
	case response.StatusCode == http.StatusNotFound:
		return errMissing
	case response.StatusCode >= http.StatusMultipleChoices:
		var status struct{ Message string }
		_ = answer.Decode(&status) // a proxy may answer with other text
		return fmt.Errorf("the API server answers: %s", cmp.Or(status.Message, response.Status))
	case found != nil:
		return answer.Decode(found)
	}
	return nil
}
