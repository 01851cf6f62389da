package setting

import "github.com/coordd/coordd/recipes/input"

// Clean returns a text that a person typed or copied as it looks: without spaces and hidden
// characters at its ends, and with a plain space for every other kind. It refuses a hidden character
// inside, which would make two texts differ that look the same.
func Clean(text string) (string, error) { return input.Clean(text) }

// Exact is Clean for secrets and for names that other programs compare exactly: plain spaces at the
// ends stay, and other spaces inside are refused.
func Exact(text string) (string, error) { return input.Exact(text) }

// Hidden names the first character of a text that nobody sees, with its position. It returns nil if
// there is none.
func Hidden(text string) error { return input.Hidden(text) }
