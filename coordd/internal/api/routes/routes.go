// Package routes has an http.ServeMux that can say what it serves.
package routes

import (
	"net/http"
	"slices"
)

// Mux is an http.ServeMux that lists its patterns. The zero value is ready for use.
type Mux struct {
	http.ServeMux
	patterns []string
}

// Handle is http.ServeMux.Handle.
func (m *Mux) Handle(pattern string, handler http.Handler) {
	m.ServeMux.Handle(pattern, handler)
	m.patterns = append(m.patterns, pattern)
}

// HandleFunc is http.ServeMux.HandleFunc.
func (m *Mux) HandleFunc(pattern string, handler func(http.ResponseWriter, *http.Request)) {
	m.Handle(pattern, http.HandlerFunc(handler))
}

// Patterns returns the patterns that were registered, in that order.
func (m *Mux) Patterns() []string { return slices.Clone(m.patterns) }
