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
	// answerBytes limits an answer. A Secret has at most 1 MiB of data.
	answerBytes = 4 << 20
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

// get fails with errMissing if there is no such Secret.
func (a *API) get(ctx context.Context, name string) (pair, error) {
	var s secret
	answer, err := a.call(ctx, http.MethodGet, a.secrets.JoinPath(name), nil)
	if err == nil {
		err = json.Unmarshal(answer, &s)
	}
	if err != nil {
		return pair{}, fmt.Errorf("read Secret %s: %w", name, err)
	}
	return s.Data, nil
}

// create fails if the Secret exists.
func (a *API) create(ctx context.Context, name string, data pair) error {
	s := secret{Type: "kubernetes.io/tls", Data: data}
	s.Metadata.Name = name
	body, err := json.Marshal(s)
	if err == nil {
		_, err = a.call(ctx, http.MethodPost, a.secrets, body)
	}
	if err != nil {
		return fmt.Errorf("create Secret %s: %w", name, err)
	}
	return nil
}

func (a *API) call(ctx context.Context, method string, to *url.URL, body []byte) ([]byte, error) {
	request, err := http.NewRequestWithContext(ctx, method, to.String(), bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	request.Header.Set("Authorization", "Bearer "+a.token)
	request.Header.Set("Content-Type", "application/json")
	response, err := a.client.Do(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	answer, err := io.ReadAll(io.LimitReader(response.Body, answerBytes))
	switch {
	case err != nil || response.StatusCode < http.StatusMultipleChoices:
		return answer, err
	case response.StatusCode == http.StatusNotFound:
		return nil, errMissing
	}
	var status struct{ Message string }
	_ = json.Unmarshal(answer, &status) // a proxy may answer with other text
	return nil, fmt.Errorf("the API server answers: %s", cmp.Or(status.Message, response.Status))
}
