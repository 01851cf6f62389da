package main

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/coordd/coordd/recipes/fence/fencehttp"
)

// maxBodyBytes is enough for any balance.
const maxBodyBytes = 64

func newHTTPServer(a *account, secret apiSecret) *http.Server {
	protect := func(handler http.HandlerFunc) http.Handler {
		return authenticate(secret, fencehttp.Handler(a.guard, handler))
	}

	mux := http.NewServeMux()
	mux.Handle("GET /balance", protect(a.getBalance))
	mux.Handle("PUT /balance", protect(a.putBalance))
	mux.HandleFunc("GET /healthz", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprintln(w, "ok") })
	return &http.Server{Handler: mux, ReadTimeout: time.Minute}
}

func authenticate(secret apiSecret, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !secret.accepts(r.Header.Values("Authorization")) {
			w.Header().Set("WWW-Authenticate", "Bearer")
			http.Error(w, "wrong or missing secret", http.StatusUnauthorized)
			return
		}
		next.ServeHTTP(w, r)
	})
}

func (a *account) getBalance(w http.ResponseWriter, r *http.Request) {
	amount, err := a.balance(r.Context())
	if err != nil {
		http.Error(w, err.Error(), fencehttp.Status(err))
		return
	}

	w.Header().Set("Cache-Control", "no-store") // a read must reach the service to raise the mark
	fmt.Fprintln(w, amount)
}

func (a *account) putBalance(w http.ResponseWriter, r *http.Request) {
	number, err := strconv.ParseInt(r.Header.Get("Request-Number"), 10, 64)
	if err != nil {
		http.Error(w, "the header Request-Number must be an integer", http.StatusBadRequest)
		return
	}
	amount, err := readAmount(http.MaxBytesReader(w, r.Body, maxBodyBytes))
	if err != nil {
		http.Error(w, "the body must be an integer", http.StatusBadRequest)
		return
	}

	switch err := a.setBalance(r.Context(), write{number: number, amount: amount}); {
	case errors.Is(err, errSharedToken):
		http.Error(w, err.Error(), http.StatusForbidden)
	case errors.Is(err, errOutOfOrder):
		http.Error(w, err.Error(), http.StatusConflict)
	case err != nil:
		http.Error(w, err.Error(), fencehttp.Status(err))
	}
}

func readAmount(body io.Reader) (int64, error) {
	text, err := io.ReadAll(body)
	if err != nil {
		return 0, err
	}
	return strconv.ParseInt(strings.TrimSpace(string(text)), 10, 64)
}
