package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"net/url"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/coordd/coordd/coordd/internal/cluster/identity"
	"github.com/coordd/coordd/coordd/internal/storage/disk"
)

// A full disk usually still takes an empty file. So sightings that cannot be saved become marks: empty files whose names say
// what was seen. A mark has no holders, so the answers of erased machines do not refute it.
const (
	markPrefix       = "sighted-"
	seenMark         = markPrefix + "machine"
	refusedForceMark = markPrefix + "with-force"
	staleMovedToMark = markPrefix + "with-moved-to"

	// markFormat has the type of a mark, the member and its last index, and the kind, time, cluster, revision and place of
	// the sighting. A name has commas for the spaces.
	markFormat = "%s %x %d %s %d %x %d %s"
	// maxPlaceBytes keeps a name within 255 bytes.
	maxPlaceBytes = 120
)

// MarkSightings makes the essence of s durable without writing data. The next SaveSightings replaces it.
func (l Layout) MarkSightings(files disk.FS, s Sightings) error {
	for _, name := range s.marks() {
		file, err := files.Create(filepath.Join(l.Member(), name))
		if err == nil {
			err = file.Close()
		}
		if err != nil && !errors.Is(err, fs.ErrExist) {
			return fmt.Errorf("datadir: %w", err)
		}
	}
	return files.SyncDir(l.Member())
}

// marks returns the names that stand for s. The flags come first, so that a crash cannot turn one into a decision.
func (s *Sightings) marks() (names []string) {
	if s.StaleMovedTo {
		names = append(names, staleMovedToMark)
	}
	if s.RefusedForce != nil {
		names = append(names, s.mark(refusedForceMark, *s.RefusedForce))
	}
	for _, seen := range s.Seen {
		names = append(names, s.mark(seenMark, seen))
	}
	return names
}

func (s *Sightings) mark(markType string, seen identity.Sighting) string {
	place := url.PathEscape(seen.Where)
	if len(place) > maxPlaceBytes {
		place = url.PathEscape("another machine")
	}
	name := fmt.Sprintf(markFormat, markType, s.Member, s.LastIndex, seen.Kind, seen.At.Unix(), seen.Cluster, seen.Revision, "@"+place)
	return strings.ReplaceAll(name, " ", ",")
}

// addMark adds what the name of a mark says.
func (s *Sightings) addMark(name string) error {
	if name == staleMovedToMark {
		s.StaleMovedTo = true
		return nil
	}
	var (
		markType, place string
		seconds         int64
		seen            identity.Sighting
	)
	_, err := fmt.Sscanf(strings.ReplaceAll(name, ",", " "), markFormat,
		&markType, &s.Member, &s.LastIndex, &seen.Kind, &seconds, &seen.Cluster, &seen.Revision, &place)
	if err != nil {
		return err
	}
	if seen.Where, err = url.PathUnescape(strings.TrimPrefix(place, "@")); err != nil {
		return err
	}
	seen.At = time.Unix(seconds, 0)
	if markType == refusedForceMark {
		s.RefusedForce = &seen
	} else {
		s.Seen = s.Seen.With(seen)
	}
	return nil
}

func (l Layout) removeMarks(files disk.FS) error {
	names, err := namesWithPrefix(files, l.Member(), markPrefix)
	if err != nil {
		return err
	}
	for _, name := range names {
		if err := l.remove(files, filepath.Join(l.Member(), name)); err != nil {
			return err
		}
	}
	return nil
}

// namesWithPrefix lists a part of a directory, which need not exist.
func namesWithPrefix(files disk.FS, dir, prefix string) ([]string, error) {
	names, err := files.List(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("datadir: %w", err)
	}
	return slices.DeleteFunc(names, func(name string) bool { return !strings.HasPrefix(name, prefix) }), nil
}
