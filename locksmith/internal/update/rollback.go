package update

import (
	"slices"
	"strings"

	rpmversion "github.com/knqyf263/go-rpm-version"
	debversion "pault.ag/go/debian/version"
)

// RolledBack returns the entries of installed whose package is absent from current, or present only in older versions.
// current must be a whole result of Packages, because it also shows whether dpkg or RPM orders the versions.
func RolledBack(installed, current []string) []string {
	versions := map[string][]string{}
	for _, entry := range current {
		name, version, _ := strings.Cut(entry, " ")
		versions[name] = append(versions[name], version)
	}
	// The orders differ: only for RPM does 1.1.el9 follow 1.el9. Debian can have the package rpm too, but Debian and its
	// derivatives always have base-files.
	compare := compareDpkg
	if versions["rpm"] != nil && versions["base-files"] == nil {
		compare = compareRPM
	}
	var lost []string
	for _, entry := range installed {
		name, wanted, _ := strings.Cut(entry, " ")
		if !slices.ContainsFunc(versions[name], func(present string) bool { return compare(present, wanted) >= 0 }) {
			lost = append(lost, entry)
		}
	}
	return lost
}

// Newer returns the entries of versions whose package is in others, but only in older versions. others is as current for RolledBack.
func Newer(versions, others []string) []string {
	names := map[string]bool{}
	for _, entry := range others {
		name, _, _ := strings.Cut(entry, " ")
		names[name] = true
	}
	return slices.DeleteFunc(RolledBack(versions, others), func(entry string) bool {
		name, _, _ := strings.Cut(entry, " ")
		return !names[name]
	})
}

// compareDpkg leaves versions that dpkg does not allow, such as those with a caret, to RPM.
func compareDpkg(a, b string) int {
	parsedA, errA := debversion.Parse(a)
	parsedB, errB := debversion.Parse(b)
	if errA != nil || errB != nil {
		return compareRPM(a, b)
	}
	return debversion.Compare(parsedA, parsedB)
}

func compareRPM(a, b string) int { return rpmversion.NewVersion(a).Compare(rpmversion.NewVersion(b)) }
