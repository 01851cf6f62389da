package input

import (
	"errors"
	"fmt"
	"strings"
	"unicode/utf8"
)

// ParseFile calls parse with the content of a small text file, without the byte-order mark that some editors add. If
// parse fails and the content is not text in UTF-8, the error names that cause instead, and quotes nothing. So a stray
// byte in a comment does no harm. The caller adds the name of the file.
func ParseFile[T any](content []byte, parse func(text string) (T, error)) (T, error) {
	text := strings.TrimPrefix(string(content), "\ufeff")
	value, err := parse(text)
	if err == nil {
		return value, nil
	}
	if cause := checkEncoding(text); cause != nil {
		return value, fmt.Errorf("%w: save it as UTF-8", cause)
	}
	return value, err
}

// PEM returns the content of a certificate or key file in the form that package pem reads. It fails only for PEM in UTF-16.
// Other faults are left to the caller's parser, which may also accept a binary format.
func PEM(content []byte) ([]byte, error) {
	const begin = "-----BEGIN "
	return ParseFile(content, func(text string) ([]byte, error) {
		if !strings.Contains(text, begin) && strings.Contains(strings.ReplaceAll(text, "\x00", ""), begin) {
			return nil, errors.New("it has null bytes")
		}
		return []byte(text), nil
	})
}

func checkEncoding(text string) error {
	if strings.HasPrefix(text, "\xff\xfe") || strings.HasPrefix(text, "\xfe\xff") {
		return errors.New("it is in UTF-16")
	}
	for i, line := range strings.Split(text, "\n") {
		if strings.Contains(line, "\x00") {
			return fmt.Errorf("line %d has null bytes, as text in UTF-16 does", i+1)
		}
		if !utf8.ValidString(line) {
			return fmt.Errorf("line %d is not in UTF-8", i+1)
		}
	}
	return nil
}
