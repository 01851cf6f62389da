package console

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/coordd/coordd/coordd/internal/cluster/member"
	"github.com/coordd/coordd/recipes/human"
	"github.com/coordd/coordd/recipes/input"
)

// Field is what somebody has typed into a field of the page.
type Field struct {
	Kind string `json:"kind"` // size, count, duration, since, future, name, list or peer-url
	Text string `json:"text"`
	Zone string `json:"zone"` // the browser's time zone, for times that name none
}

// Reading is what a field means.
type Reading struct {
	Value any    `json:"value"` // as the API takes it. Numbers are text, because JavaScript rounds large ones
	Says  string `json:"says"`  // for the user
}

// Parse reads a field with the parsers of the commands, so that the page needs none of its own.
func Parse(f Field, now time.Time) (Reading, error) {
	zone, err := input.Zone(f.Zone)
	if err != nil {
		zone = time.UTC // the reading names its zone
	}
	switch f.Kind {
	case "size":
		n, err := input.Size(f.Text)
		return Reading{strconv.FormatInt(n, 10), fmt.Sprintf("%s, which is %s bytes", human.Size(n), grouped(n))}, err
	case "count":
		n, err := input.Count(f.Text)
		return Reading{strconv.FormatInt(n, 10), grouped(n)}, err
	case "duration":
		d, err := input.Duration(f.Text)
		return Reading{d.String(), input.FormatDuration(d)}, err
	case "since":
		return timeReading(keptSince(f.Text, now.In(zone)))
	case "future":
		return timeReading(input.Future(f.Text, now.In(zone)))
	case "name":
		return nameReading(f.Text), nil
	case "list":
		return listReading(f.Text)
	case "peer-url":
		return peerURLReading(f.Text)
	}
	return Reading{}, fmt.Errorf("%.40q is no kind of field", f.Kind)
}

// keptSince reads from when on data are kept. In such a length of time, m could mean months.
func keptSince(text string, now time.Time) (time.Time, error) {
	_, err := input.Retention(text)
	if _, isAmbiguous := errors.AsType[*input.AmbiguousError](err); isAmbiguous {
		return time.Time{}, err
	}
	return input.Past(text, now)
}

func timeReading(t time.Time, err error) (Reading, error) {
	return Reading{t.Format(time.RFC3339Nano), input.FormatTime(t)}, err
}

// nameReading only warns: a user may be named after a certificate, which can have any name.
func nameReading(name string) Reading {
	if err := input.CheckName(name); err != nil {
		return Reading{name, "Check the name: " + err.Error()}
	}
	return Reading{Value: name}
}

// listReading refuses a list without items, which the API would take for all.
func listReading(text string) (Reading, error) {
	items := input.Words(text)
	if len(items) == 0 {
		return Reading{}, fmt.Errorf("%.40q has no name: give some, or leave the field empty", text)
	}
	return Reading{items, strings.Join(items, " · ")}, nil
}

// peerURLReading returns a peer URL in the form in which the cluster stores it.
func peerURLReading(text string) (Reading, error) {
	if strings.Contains(text, ",") {
		return Reading{}, errors.New("give only one URL, such as https://10.0.0.4:2380")
	}

	urls, err := member.Normalize([]string{text})
	if err != nil {
		return Reading{}, err
	}
	return Reading{Value: urls[0]}, nil
}

// grouped returns a number that is not negative with commas, as the page shows it.
func grouped(n int64) string {
	if n < 1000 {
		return strconv.FormatInt(n, 10)
	}
	return fmt.Sprintf("%s,%03d", grouped(n/1000), n%1000)
}
