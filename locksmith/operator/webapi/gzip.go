package webapi

import (
	"bytes"
	"compress/gzip"
	"net/http"
	"strconv"
	"strings"
)

// The console loads an excerpt again after each change, often over a slow link. So excerpts are compressed for clients that accept it.

func compress(text []byte) []byte {
	var packed bytes.Buffer
	w := gzip.NewWriter(&packed)
	_, _ = w.Write(text) // a buffer never fails
	_ = w.Close()
	return packed.Bytes()
}

// acceptsGzip reports whether the header Accept-Encoding names gzip, with no weight or one above 0.
func acceptsGzip(r *http.Request) bool {
	for coding := range strings.SplitSeq(strings.ReplaceAll(r.Header.Get("Accept-Encoding"), " ", ""), ",") {
		if name, weight, hasWeight := strings.Cut(coding, ";q="); name == "gzip" {
			q, _ := strconv.ParseFloat(weight, 64) // 0 if it is malformed
			return !hasWeight || q > 0
		}
	}
	return false
}
