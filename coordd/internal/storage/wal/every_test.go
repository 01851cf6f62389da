package wal

import (
	"bytes"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/coordd/coordd/coordd/internal/storage/disk/memfs"
	"github.com/coordd/coordd/e2e/testenv"
)

// make crash-states sets everyDamage.
var everyDamage = flag.Bool("every-damage", false, "try several wrong values of each byte, and tear writes at every 8 bytes")

// ruined is a sample that a test opens many times, each time with other bytes in one place.
type ruined struct {
	*sample
	t      *testing.T
	frames []int64 // of the last segment: where each begins, and the end
	first  uint64  // index of the entry in the first of them

	refused, repaired, meaningless int
}

func newRuined(t *testing.T) *ruined {
	r := &ruined{sample: newSample(t), t: t}
	l, got, err := open(small, r.disk, dir)
	if err != nil {
		t.Fatal(err)
	}
	data := readFile(t, r.disk, r.names[len(r.names)-1])
	for at := int64(headerSize); at < r.endsAt; at += alignment {
		if l.framing.isHeader(data[at:], at) {
			r.frames = append(r.frames, at)
		}
	}
	r.frames = append(r.frames, r.endsAt)
	r.first = got.Entries[len(got.Entries)-1].GetIndex() - uint64(len(r.frames)-2)
	if err := l.Close(); err != nil {
		t.Fatal(err)
	}
	return r
}

// try opens the log with damaged bytes at an offset of a segment. Open must refuse the log
// and name the segment, or return the same content, or drop only damaged frames at the end
// of the log.
func (r *ruined) try(name string, good []byte, at int, damaged []byte) {
	r.t.Helper()
	if bytes.Equal(good[at:at+len(damaged)], damaged) {
		return
	}
	bad := slices.Concat(good[:at], damaged, good[at+len(damaged):])
	writeFile(r.t, r.disk, name, bad)
	if err := r.judge(name, int64(at), int64(at+len(damaged))); err != nil {
		r.t.Errorf("%s, offset %d, %d bytes: %v", name, at, len(damaged), err)
	}
	writeFile(r.t, r.disk, name, good)
}

func (r *ruined) judge(name string, from, to int64) error {
	l, got, err := open(small, r.disk, dir)
	if err != nil {
		if r.refused++; !errors.Is(err, ErrCorrupt) || !strings.Contains(err.Error(), name) {
			return fmt.Errorf("Open refuses the log with the wrong error: %w", err)
		}
		return nil
	}
	if err := l.Close(); err != nil {
		r.t.Fatal(err)
	}
	got.TornBytes = 0
	if same(got, r.whole) {
		r.meaningless++
		return nil
	}
	last := got.Entries[len(got.Entries)-1].GetIndex()
	if name != r.names[len(r.names)-1] || last+1 < r.first {
		return errors.New("Open accepts the log with other content")
	}
	lost := r.frames[last+1-r.first:]
	if want := recovered(hardOf(1, 1, last-1), Position{}, entries(1, last, 1)); !same(got, want) {
		return fmt.Errorf("Open accepts the log up to entry %d, but with other content", last)
	}
	for i := range len(lost) - 1 {
		if to <= lost[i] || from >= lost[i+1] {
			return fmt.Errorf("Open dropped the undamaged frame at offset %d", lost[i])
		}
	}
	r.repaired++
	return nil
}

func same(a, b *content) bool { return cmp.Equal(a, b, byContent) }

// flips tries wrong bytes at each offset, and flips each single bit of the headers.
func (r *ruined) flips(name string, good []byte, rng *rand.Rand) {
	for at, is := range good {
		wrong := []byte{is ^ byte(1+rng.IntN(255))}
		if *everyDamage {
			wrong = append(wrong, 0, 0xff)
		}
		inFrame := slices.ContainsFunc(r.frames, func(f int64) bool { return int64(at) >= f && int64(at) < f+frameHeader })
		if at < 112 || inFrame {
			for bit := range 8 {
				wrong = append(wrong, is^1<<bit)
			}
		}
		for _, b := range wrong {
			r.try(name, good, at, []byte{b})
		}
	}
}

// tears replaces each sector by zeros, by its content before the last save, and by the same
// sector of other segments, each completely and in part.
func (r *ruined) tears(name string, good []byte, others [][]byte) {
	step := memfs.SectorSize / 8
	if *everyDamage {
		step = 8
	}
	for at := 0; at < len(good); at += memfs.SectorSize {
		now := good[at : at+memfs.SectorSize]
		for _, other := range others {
			was := other[at : at+memfs.SectorSize]
			for torn := 0; torn < memfs.SectorSize; torn += step {
				r.try(name, good, at, slices.Concat(now[:torn], was[torn:]))
				r.try(name, good, at, slices.Concat(was[:torn], now[torn:]))
			}
		}
	}
}

// TestEveryByteAndSector damages each byte and each sector of every segment.
func TestEveryByteAndSector(t *testing.T) {
	testenv.Slow(t)
	r := newRuined(t)
	rng := rand.New(rand.NewPCG(1, 1))
	for i, name := range r.names {
		good := readFile(t, r.disk, name)
		before := bytes.Clone(good)
		if i == len(r.names)-1 {
			clear(before[r.lastFrame:])
		}
		r.flips(name, good, rng)
		r.tears(name, good, [][]byte{make([]byte, len(good)), before, readFile(t, r.disk, r.names[(i+1)%len(r.names)])})
		if t.Failed() {
			return
		}
	}
	t.Logf("%d segments; damage: %d refused, %d repaired, %d without effect", len(r.names), r.refused, r.repaired, r.meaningless)
	if r.refused < 10_000 || r.repaired < 100 {
		t.Error("too few cases: want 10000 refused and 100 repaired")
	}
}
