package grpcserver

import (
	"slices"

	"golang.org/x/net/http2/hpack"
)

const (
	// timedHeaderSets and timedHeaderBytes bound timedHeaders: how many sets of headers it keeps, and the size of each.
	timedHeaderSets  = 4
	timedHeaderBytes = 2 << 10
)

// timedHeaders caches the headers of a connection's last calls with a deadline, the newest first. Each of these calls has
// another grpc-timeout, and so another header block, but the other fields repeat.
type timedHeaders []timedEntry

type timedEntry struct {
	fields  []hpack.HeaderField
	headers *requestHeaders
}

func (t *timedHeaders) add(fields []hpack.HeaderField, headers *requestHeaders) {
	kept := (*t)[:min(len(*t), timedHeaderSets-1)]
	*t = slices.Insert(kept, 0, timedEntry{slices.Clone(fields), headers})
}

// find returns the headers for fields that differ from cached ones only in a valid timeout, or nil.
func (t *timedHeaders) find(fields []hpack.HeaderField) *requestHeaders {
	for _, e := range *t {
		if !slices.EqualFunc(e.fields, fields, sameButTimeout) {
			continue
		}
		headers := *e.headers
		for _, f := range fields {
			if f.Name != timeoutField {
				continue
			}
			var err error
			if headers.timeout, err = parseTimeout(f.Value); err != nil || headers.timeout <= 0 {
				return nil
			}
		}
		return &headers
	}
	return nil
}

func sameButTimeout(a, b hpack.HeaderField) bool {
	return a.Name == b.Name && (a.Name == timeoutField || a.Value == b.Value)
}
