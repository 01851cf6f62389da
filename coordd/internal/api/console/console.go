// Package console serves the web console: static files, embedded in the program. The page has no special permissions:
// it calls the member's public API as the user who is logged in.
//
// An action applies only to what the user saw: if its subject changes while the user confirms, nothing is changed. Pause is
// the exception: it always succeeds, and keeps the earlier reason after the new one.
//
// To keep large fleets cheap, Reboots and Rollouts load 50 machines of a group or a stage at first, and those that are
// rebooting or need an operator. Their counts and their search cover the whole group. The overview, and the screens of a
// group with thousands of machines, can be up to 20 seconds behind. A member that is embedded in another program serves
// no status report.
package console

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"crypto/sha256"
	"embed"
	"encoding/json"
	"fmt"
	"net/http"
	"path"
	"strings"
	"sync"
	"time"

	"github.com/coordd/coordd/proto/reserved"
)

// Path is the URL path of the page. The page's files refer to each other and to the API by relative URLs.
const Path = "/console/"

//go:embed page
var embedded embed.FS

// policy lets the page load only its own files and call only its own member. It forbids inline scripts, frames around
// the page, and parsing text as markup.
const policy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; " +
	"base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'"

// contentTypes maps the extensions of the page's files to their types. The system's table may give scripts a type that
// browsers refuse.
var contentTypes = map[string]string{
	".html": "text/html; charset=utf-8",
	".css":  "text/css; charset=utf-8",
	".js":   "text/javascript; charset=utf-8",
	".svg":  "image/svg+xml",
}

// file is one file of the page, ready to send.
type file struct {
	contentType   string
	etag          string // of the plain content, without quotes
	plain, zipped []byte
}

// New returns the handler of all paths below Path.
func New() http.Handler {
	files := sync.OnceValue(load) // most members never serve the page
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if f := files()[cmp.Or(strings.TrimPrefix(r.URL.Path, Path), "index.html")]; f != nil {
			f.serve(w, r)
		} else {
			http.NotFound(w, r)
		}
	})
}

// RedirectBrowsers redirects a browser that opens the member's address to the page. Other requests find nothing.
func RedirectBrowsers(w http.ResponseWriter, r *http.Request) {
	if r.Method != http.MethodGet || !strings.Contains(r.Header.Get("Accept"), "text/html") {
		http.NotFound(w, r)
		return
	}
	w.Header().Set("Vary", "Accept")
	http.Redirect(w, r, Path, http.StatusFound)
}

func (f *file) serve(w http.ResponseWriter, r *http.Request) {
	h := w.Header()
	h.Set("Content-Security-Policy", policy)
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("X-Frame-Options", "DENY")
	h.Set("Referrer-Policy", "no-referrer")
	h.Set("Cross-Origin-Opener-Policy", "same-origin")
	h.Set("Cross-Origin-Resource-Policy", "same-origin")
	h.Set("Content-Type", f.contentType)
	h.Set("Cache-Control", "no-cache") // check for changes each time: an upgraded member has other files
	h.Set("Vary", "Accept-Encoding")
	content, etag := f.plain, f.etag
	if strings.Contains(r.Header.Get("Accept-Encoding"), "gzip") {
		h.Set("Content-Encoding", "gzip")
		content, etag = f.zipped, etag+"-gzip"
	}
	h.Set("ETag", `"`+etag+`"`)
	http.ServeContent(w, r, "", time.Time{}, bytes.NewReader(content))
}

// load reads the embedded files, and adds the generated one. It panics if one of them has an unknown type.
func load() map[string]*file {
	contents := map[string][]byte{"reserved.js": reservedModule()}
	entries, _ := embedded.ReadDir("page") // reading embedded files never fails
	for _, entry := range entries {
		contents[entry.Name()], _ = embedded.ReadFile("page/" + entry.Name())
	}
	files := map[string]*file{}
	w, _ := gzip.NewWriterLevel(nil, gzip.BestCompression) // the level is valid
	for name, plain := range contents {
		contentType := contentTypes[path.Ext(name)]
		if contentType == "" {
			panic("console: " + name + " has no content type")
		}
		var zipped bytes.Buffer
		w.Reset(&zipped)
		_, _ = w.Write(plain) // a buffer never fails
		_ = w.Close()         // a buffer never fails
		files[name] = &file{contentType, fmt.Sprintf("%.8x", sha256.Sum256(plain)), plain, zipped.Bytes()}
	}
	return files
}

// reservedModule returns the reserved keys and the built-in roles that the page names, as a JavaScript module.
func reservedModule() []byte {
	shapes, _ := json.Marshal(reserved.CoordinationShapes()) // strings never fail
	return fmt.Appendf(nil, "export const rebootKeys = %q, rolloutKeys = %q, operatorRole = %q, viewerRole = %q, coordinationShapes = %s;\n",
		reserved.Locksmith+"/", reserved.Locksmith+reserved.Rollouts, reserved.RoleOperator, reserved.RoleLockViewer, shapes)
}
