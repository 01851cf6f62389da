package fencehttp

import (
	"bufio"
	"net"
	"net/http"

	"github.com/coordd/coordd/recipes/fence"
)

// response accepts the request before the first byte of a successful answer. Handlers can still flush it and take
// over its connection.
type response struct {
	http.ResponseWriter
	request *fence.Request
	begun   bool
	err     error // of Accept; the sender has got it in place of the handler's answer
}

// begin is called before any part of the answer is sent, with the status that this part implies.
func (w *response) begin(status int) error {
	if w.begun {
		return w.err
	}
	w.begun = true
	if status >= http.StatusMultipleChoices && status != http.StatusNotModified {
		return nil
	}
	if w.err = w.request.Accept(); w.err != nil {
		clear(w.Header())
		http.Error(w.ResponseWriter, w.err.Error(), Status(w.err))
	}
	return w.err
}

// WriteHeader sends the header.
func (w *response) WriteHeader(status int) {
	informational := status < http.StatusOK && status != http.StatusSwitchingProtocols
	if informational || w.begin(status) == nil {
		w.ResponseWriter.WriteHeader(status)
	}
}

// Write sends a part of the body.
func (w *response) Write(p []byte) (int, error) {
	if err := w.begin(http.StatusOK); err != nil {
		return 0, err
	}
	return w.ResponseWriter.Write(p)
}

// FlushError is for http.ResponseController.
func (w *response) FlushError() error {
	if err := w.begin(http.StatusOK); err != nil {
		return err
	}
	return http.NewResponseController(w.ResponseWriter).Flush()
}

// Flush implements http.Flusher, which reports no error.
func (w *response) Flush() { _ = w.FlushError() }

// Hijack implements http.Hijacker.
func (w *response) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	if err := w.begin(http.StatusSwitchingProtocols); err != nil {
		return nil, nil, err
	}
	return http.NewResponseController(w.ResponseWriter).Hijack()
}

// Unwrap is for http.ResponseController.
func (w *response) Unwrap() http.ResponseWriter { return w.ResponseWriter }
