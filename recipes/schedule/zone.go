package schedule

import (
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/coordd/coordd/recipes/input"
)

// zone is a time zone with the name by which other machines know it.
type zone struct {
	rules *time.Location
	name  string // "" if it has none
}

// zonePattern matches a word that may be the name of a zone, and regionPattern one that can be nothing else.
var (
	zonePattern   = regexp.MustCompile(`^[A-Za-z][\w/+-]*$`)
	regionPattern = regexp.MustCompile(`^[A-Za-z]+/[A-Za-z]`)
)

// cutZone splits the words of an expression into its zone, by default local, and the rest.
func (p *parser) cutZone(words []string) (rest []string, _ zone, err error) {
	rest, name := words[:len(words)-1], words[len(words)-1]
	if len(rest) == 0 || !zonePattern.MatchString(name) {
		return words, p.localZone(), nil
	}
	named, err := input.Zone(name)
	if err == nil {
		if ambiguous := input.CheckZone(name); ambiguous != nil {
			p.warnf("%s has no summer time; %v", name, ambiguous)
		}
		return rest, zoneOf(named), nil
	}
	for _, t := range seasons(p.local) { // systemd also knows the local abbreviations, such as CEST
		if abbreviation, offset := t.Zone(); abbreviation == name {
			if !hasSameOffsets(p.local, time.FixedZone("", offset)) {
				p.warnf("%s has the same offset all year: to follow the clocks, write a zone such as Europe/Berlin", name)
			}
			return rest, zoneOf(time.FixedZone("", offset)), nil
		}
	}
	_, notClock := input.TimeOfDay(rest[len(rest)-1] + name) // as in "6:30 pm"
	if regionPattern.MatchString(name) || strings.Contains(rest[len(rest)-1], ":") && notClock != nil {
		return nil, zone{}, err
	}
	return words, p.localZone(), nil
}

func (p *parser) localZone() zone {
	p.usesLocalZone = true
	return zoneOf(p.local)
}

// otherOffsets has a zone for each pair of offsets in January and July that no Etc/GMT zone has. With it, a host whose
// /etc/localtime is a copy still records a zone, so that a host in another one does not repeat its runs.
const otherOffsets = `
	Europe/London Europe/Berlin Europe/Athens Atlantic/Azores Antarctica/Troll
	America/Nuuk America/Miquelon America/St_Johns America/Halifax America/New_York America/Chicago America/Denver
	America/Los_Angeles America/Anchorage America/Adak America/Santiago
	Asia/Tehran Asia/Kabul Asia/Kolkata Asia/Kathmandu Asia/Yangon
	Australia/Eucla Australia/Darwin Australia/Adelaide Australia/Sydney Australia/Lord_Howe
	Pacific/Norfolk Pacific/Auckland Pacific/Chatham Pacific/Easter Pacific/Marquesas`

// zoneOf finds the name of a zone. It takes the first one that stands for the same offsets.
func zoneOf(rules *time.Location) zone {
	name := rules.String()
	if name == "Local" {
		name, _ = os.Readlink("/etc/localtime") // without a link, the zone is named by its offsets
	}
	if _, inDatabase, isPath := strings.Cut(name, "zoneinfo/"); isPath {
		name = inDatabase
	}
	_, offset := seasons(rules)[0].Zone()
	likeliest := []string{strings.Replace(name, "Etc/UTC", "UTC", 1), "UTC", fmt.Sprintf("Etc/GMT%+d", -offset/3600)}
	for _, name := range slices.Concat(likeliest, strings.Fields(otherOffsets)) {
		if named, err := input.Zone(name); err == nil && hasSameOffsets(named, rules) {
			return zone{rules, name}
		}
	}
	return zone{rules: rules}
}

// InOtherZone is for coordd's own programs. It returns the schedule of another host, given its normal form, if s leaves its time
// zone to the host and the two differ only in their zones. Otherwise it returns nil.
func (s *Schedule) InOtherZone(text string) *Schedule {
	if s.local == nil {
		return nil
	}

	// If the other host has not found the name of its zone, nothing shows that it differs from this one.
	other, err := Parse(text, s.local)
	if err != nil || other.String() == s.String() {
		return nil
	}
	if other.withoutZones() != s.withoutZones() {
		return nil
	}
	return other
}

// withoutZones returns the normal form without the names of zones.
func (s *Schedule) withoutZones() string {
	bare := Schedule{events: slices.Clone(s.events)}
	for i := range bare.events {
		bare.events[i].zone.name = ""
	}
	return bare.String()
}

// seasons returns a day of this winter and one of this summer.
func seasons(rules *time.Location) [2]time.Time {
	january := time.Date(time.Now().Year(), 1, 15, 0, 0, 0, 0, time.UTC)
	return [2]time.Time{january.In(rules), january.AddDate(0, 6, 0).In(rules)}
}

func hasSameOffsets(a, b *time.Location) bool {
	for _, t := range seasons(a) {
		if t.Format("-0700") != t.In(b).Format("-0700") {
			return false
		}
	}
	return true
}
