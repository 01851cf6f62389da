package input

import (
	"fmt"
	"math/big"
	"strconv"
	"strings"
)

var (
	// quantityPattern splits a text into its number and its unit.
	quantityPattern = lazyRegexp(`^\+?([\d.,](?:[\d.,_'’ ]*[\d.])?(?:[eE]\+?\d\d?)?) ?(\pL*)$`)
	// decimalPattern matches a number with a decimal point or comma, or without either.
	decimalPattern = lazyRegexp(`^\d*[.,]?\d*(?:[eE]\+?\d\d?)?$`)
	// oneGroupPattern matches a number whose only separator may be one of thousands or of a fraction.
	oneGroupPattern = lazyRegexp(`^([1-9]\d{0,2})([.,])(\d{3})$`)
	// groupedPattern matches a number with separators of thousands.
	groupedPattern = lazyRegexp(`^[1-9]\d{0,2}(?:(?:,\d{3})+(?:\.\d+)?|(?:\.\d{3})+(?:,\d+)?|(?:['’ ]\d{3})+(?:[.,]\d+)?)$`)
	// basePattern matches a hexadecimal, octal or binary number as Go writes it.
	basePattern = lazyRegexp(`^0(?:[xX][\da-fA-F_]+|[oO][0-7_]+|[bB][01_]+)$`)
)

// decimal returns the value of a number such as 1.5, 1,5 or 1,000,000, or nil. A leading zero has no meaning.
func decimal(number string) *big.Rat {
	number = strings.ReplaceAll(number, "_", "")
	if groupedPattern().MatchString(number) {
		separator := []rune(strings.TrimLeft(number, "0123456789"))[0]
		number = strings.ReplaceAll(number, string(separator), "")
	}
	if !decimalPattern().MatchString(number) {
		return nil
	}
	n, _ := new(big.Rat).SetString(strings.ReplaceAll(number, ",", "."))
	return n
}

// checkSeparator refuses a number such as 1,500 or 1.500 with a unit: countries differ in what it means. The first reading
// is the English one. text is the whole value.
func checkSeparator(text, number, unit string) error {
	parts := oneGroupPattern().FindStringSubmatch(number)
	if parts == nil {
		return nil
	}
	thousands := parts[1] + parts[3] + unit
	fraction := strings.TrimSuffix(strings.TrimRight(parts[1]+"."+parts[3], "0"), ".")
	if fraction == parts[1]+"."+parts[3] {
		fraction += "0" // three digits would have two readings again
	}
	if parts[2] == "," {
		return ambiguous(text, thousands, fraction+unit)
	}
	return ambiguous(text, fraction+unit, thousands)
}

// quantity returns a number times its unit. factor returns the value of a unit, or 0.
func quantity(text, want string, factor func(unit string) int64) (*big.Rat, error) {
	cleaned, err := value(text, want)
	if err != nil {
		return nil, err
	}
	if n, ok := new(big.Int).SetString(cleaned, 0); ok && basePattern().MatchString(cleaned) {
		return new(big.Rat).SetInt(n), nil
	}
	parts := quantityPattern().FindStringSubmatch(cleaned)
	if parts == nil {
		return nil, invalid(text, want)
	}
	number, unit := parts[1], parts[2]
	n, times := decimal(number), factor(unit)
	if n == nil || times == 0 {
		return nil, invalid(text, want)
	}
	if times > 1 || !strings.Contains(number, ",") { // things that are counted have no fractions: 1,500 is 1500
		if err := checkSeparator(text, number, unit); err != nil {
			return nil, err
		}
	}
	hasDecimalComma := strings.Contains(number, ",") && !groupedPattern().MatchString(number) // 1,00 is a mistyped 1,000
	if times == 1 && (!n.IsInt() || hasDecimalComma) {
		return nil, invalid(text, want)
	}
	return n.Mul(n, big.NewRat(times, 1)), nil
}

// whole returns the whole part of a number that is not negative.
func whole(text string, n *big.Rat) (int64, error) {
	i := new(big.Int).Quo(n.Num(), n.Denom())
	if !i.IsInt64() {
		return 0, tooLarge(text)
	}
	return i.Int64(), nil
}

// Count reads a whole number that is not negative, such as 5000, 5,000, 5k or 1e6. 010 is ten.
func Count(text string) (int64, error) {
	const want = "a whole number such as 0, 20 or 10000"
	n, err := quantity(text, want, func(unit string) int64 {
		return map[string]int64{"": 1, "k": 1e3, "K": 1e3, "M": 1e6}[unit]
	})
	if err != nil {
		return 0, err
	}
	if !n.IsInt() {
		return 0, invalid(text, want)
	}
	return whole(text, n)
}

// Size reads a number of bytes, such as 5000, 100MB, 1.5 GiB or 1,5GB. Case does not matter. kB, MB and GB are powers of
// 1000, as are k, M and G; KiB, MiB and GiB are powers of 1024, as are Ki, Mi and Gi. Only a zero gives 0.
func Size(text string) (int64, error) {
	n, err := quantity(text, "a size such as 100MB, 1GiB or 5000", bytesPer)
	if err != nil {
		return 0, err
	}
	size, err := whole(text, n)
	if err == nil && size == 0 && n.Sign() != 0 {
		return 0, fmt.Errorf("%.60q is less than one byte", text)
	}
	return size, err
}

// sizeUnits has the names of the powers of 1000 and of 1024, beginning with the first power.
var sizeUnits = [][2]string{{"kilo", "kibi"}, {"mega", "mebi"}, {"giga", "gibi"}, {"tera", "tebi"}, {"peta", "pebi"}, {"exa", "exbi"}}

// bytesPer returns the bytes of a unit, or 0.
func bytesPer(unit string) int64 {
	unit = strings.ToLower(unit)
	for _, suffix := range []string{"bytes", "byte", "b"} {
		if prefix, ok := strings.CutSuffix(unit, suffix); ok {
			unit = prefix
			break
		}
	}
	if unit == "" {
		return 1
	}
	si, binary := int64(1), int64(1)
	for _, names := range sizeUnits {
		si, binary = si*1000, binary*1024
		switch letter := names[0][:1]; unit {
		case letter, names[0]:
			return si
		case letter + "i", names[1]:
			return binary
		}
	}
	return 0
}

// FormatSize returns the shortest text that [Size] reads as exactly this size, such as 1.5GB, 2GiB or 1234567B.
func FormatSize(size int64) string {
	shortest := strconv.FormatInt(size, 10) + "B"
	for _, unit := range []string{"kB", "KiB", "MB", "MiB", "GB", "GiB", "TB", "TiB"} {
		n := big.NewRat(size, bytesPer(unit))
		digits, isExact := n.FloatPrec()
		if text := n.FloatString(digits) + unit; size >= bytesPer(unit) && isExact && digits <= 2 && len(text) <= len(shortest) {
			shortest = text
		}
	}
	return shortest
}
