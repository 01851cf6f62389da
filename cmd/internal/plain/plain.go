// Package plain puts the words of Go and gRPC in an error into those of an operator. The programs call it last, when
// they show a text: errors travel between processes as text, and no decision may depend on the result.
package plain

import (
	"context"
	"io"
	"log/slog"
	"regexp"
	"strconv"
	"strings"
	"unicode/utf8"
)

var (
	// statusPrefix begins the text of each error of gRPC.
	statusPrefix = regexp.MustCompile(`rpc error: code = \w+ desc = `)
	// connectionError is how gRPC quotes why it has no connection.
	connectionError = regexp.MustCompile(`connection error: desc = ("(?:[^"\\]|\\.)*")`)
)

// notHTTP2 is what gRPC says if the first bytes of a server are no HTTP/2, as when they are an alert of TLS.
const notHTTP2 = "error reading server preface: http2: frame too large"

// Text returns the text with "timed out" for an expired deadline, and with only the causes of gRPC's errors.
func Text(text string) string {
	text = statusPrefix.ReplaceAllString(text, "")
	text = connectionError.ReplaceAllStringFunc(text, causeOf)
	text = strings.ReplaceAll(text, notHTTP2, "the server speaks another protocol, probably TLS")
	return strings.ReplaceAll(text, context.DeadlineExceeded.Error(), "timed out")
}

// causeOf returns the cause in a match of connectionError. A cause with control characters stays in its quotes,
// because a server may have chosen them.
func causeOf(match string) string {
	quoted := connectionError.FindStringSubmatch(match)[1]
	cause, err := strconv.Unquote(quoted)
	if err != nil || !utf8.ValidString(cause) || strings.ContainsFunc(cause, func(r rune) bool { return !strconv.IsPrint(r) }) {
		return quoted
	}
	return strings.TrimPrefix(strings.TrimPrefix(cause, "transport: "), "Error while dialing: ")
}

// Attr applies [Text] to an attribute of a log record, if that is an error.
func Attr(a slog.Attr) slog.Attr {
	if _, ok := a.Value.Any().(error); ok {
		return slog.String(a.Key, Text(a.Value.String()))
	}
	return a
}

// Lines is a writer that applies [Text]. Each write must have whole lines.
type Lines struct{ To io.Writer }

func (l Lines) Write(lines []byte) (int, error) {
	if _, err := io.WriteString(l.To, Text(string(lines))); err != nil {
		return 0, err
	}
	return len(lines), nil
}
