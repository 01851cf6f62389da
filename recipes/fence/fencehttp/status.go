package fencehttp

import (
	"bufio"
	"net"
	"net/http"
)

// statusWriter remembers the status of a response. Handlers can still flush it and take over its connection.
type statusWriter struct {
	http.ResponseWriter
	status int // below 200 until the header is sent
}

// sent records a status, unless a final one was sent before.
func (w *statusWriter) sent(status int) {
	if w.status < http.StatusOK {
		w.status = status
	}
}

// WriteHeader sends the header.
func (w *statusWriter) WriteHeader(status int) {
	w.sent(status)
	w.ResponseWriter.WriteHeader(status)
}

// Write sends a part of the body.
func (w *statusWriter) Write(p []byte) (int, error) {
	w.sent(http.StatusOK)
	return w.ResponseWriter.Write(p)
}

// FlushError is for http.ResponseController.
func (w *statusWriter) FlushError() error {
	w.sent(http.StatusOK)
	return http.NewResponseController(w.ResponseWriter).Flush()
}

// Flush implements http.Flusher, which reports no error.
func (w *statusWriter) Flush() { _ = w.FlushError() }

// Hijack implements http.Hijacker.
func (w *statusWriter) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	return http.NewResponseController(w.ResponseWriter).Hijack()
}

// Unwrap is for http.ResponseController.
func (w *statusWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }
