package play

import (
	"cmp"
	"embed"
	"encoding/json"
	"fmt"
	"io/fs"
	"net/http"
	"strconv"
)

//go:embed page
var page embed.FS

// policy lets the page load only its own files, and blocks text that is used as markup.
const policy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; " +
	"base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'"

// maxActionBytes limits the body of an action.
const maxActionBytes = 1 << 10

// handler serves the page, its moments and its actions. It refuses requests for any host name except the server's own
// address. Otherwise any web page could act here through a host name that resolves to loopback (DNS rebinding).
func (p *Playground) handler() http.Handler {
	files, _ := fs.Sub(page, "page") // cannot fail: the directory is embedded
	mux := http.NewServeMux()
	mux.Handle("GET /", http.FileServerFS(files))
	mux.HandleFunc("GET /moments", p.serveMoments)
	mux.HandleFunc("POST /do", p.serveAction)
	next := http.NewCrossOriginProtection().Handler(mux)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if "http://"+r.Host+"/" != p.URL {
			http.Error(w, "the playground is at "+p.URL, http.StatusMisdirectedRequest)
			return
		}
		h := w.Header()
		h.Set("Content-Security-Policy", policy)
		h.Set("X-Content-Type-Options", "nosniff")
		h.Set("Referrer-Policy", "no-referrer")
		h.Set("Cross-Origin-Resource-Policy", "same-origin")
		h.Set("Cache-Control", "no-store")
		next.ServeHTTP(w, r)
	})
}

// serveMoments sends the stored moments and then each new one as server-sent events. Event IDs are moment numbers. A
// browser that reconnects sends the last ID; the page passes it in ?after= when it becomes visible again.
func (p *Playground) serveMoments(w http.ResponseWriter, r *http.Request) {
	next := 0
	if last, err := strconv.Atoi(cmp.Or(r.Header.Get("Last-Event-ID"), r.FormValue("after"))); err == nil && last >= 0 {
		next = last + 1
	}
	w.Header().Set("Content-Type", "text/event-stream")
	stream := http.NewResponseController(w)
	for {
		moments, first := p.record.after(r.Context(), next)
		if len(moments) == 0 {
			return
		}
		for i, data := range moments {
			if _, err := fmt.Fprintf(w, "id: %d\ndata: %s\n\n", first+i, data); err != nil {
				return
			}
		}
		if stream.Flush() != nil {
			return
		}
		next = first + len(moments)
	}
}

// serveAction executes an action of the user. An error is one line of text for the user.
func (p *Playground) serveAction(w http.ResponseWriter, r *http.Request) {
	var a action
	d := json.NewDecoder(http.MaxBytesReader(w, r.Body, maxActionBytes))
	d.DisallowUnknownFields()
	if err := d.Decode(&a); err != nil {
		http.Error(w, "this is no action: "+err.Error(), http.StatusBadRequest)
		return
	}
	if err := p.do(r.Context(), a); err != nil {
		http.Error(w, err.Error(), http.StatusConflict)
		return
	}
	w.WriteHeader(http.StatusNoContent)
}
