package backup

import (
	"fmt"
	"io"
	"log/slog"
	"path/filepath"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/coordd/internal/storage/disk"
	"github.com/coordd/coordd/proto/coordv1"
)

// A restore applies the logs since a base. So a new base is due after baseInterval, or when the logs are larger than the
// last base and than fewBytes.
const (
	baseInterval = 24 * time.Hour
	fewBytes     = 64 << 20
)

// Recorder writes the responses to one call of Follow into a directory. After an error, only Close may be called.
type Recorder struct {
	dir      Dir
	log      *slog.Logger
	onlyBase bool
	series   string         // directory; "" before the first base
	next     int            // number of the next series
	history  string         // of series
	taken    []string       // histories in the directory
	gap      bool           // the next base continues the series after a gap
	gapAfter uint64         // the chain before that gap
	repairs  bool           // the series cannot be restored up to at
	at       *coordv1.Point // where the series ends
	idle     int64          // nothing has changed after at until this time; 0: a file says as much
	part     *part

	base      file  // the newest one
	wroteBase bool  // it comes from this recorder
	baseBytes int64 // of base
	logBytes  int64 // that this recorder has written since
}

// Record prepares to continue the newest series, after its last file that can be restored. It creates a missing directory.
func (d Dir) Record(log *slog.Logger) (*Recorder, error) { return d.record(log, "") }

// record is Record for a history, if the directory has it.
func (d Dir) record(log *slog.Logger, history string) (*Recorder, error) {
	if err := d.FS.MkdirAll(d.Path); err != nil {
		return nil, fmt.Errorf("backup: %w", err)
	}
	all, err := d.scan()
	if err != nil {
		return nil, err
	}
	r := &Recorder{dir: d, log: log, next: 1}
	if all = begun(all); len(all) == 0 {
		return r, nil
	}
	s := all[len(all)-1]
	if s.dir == d.Path {
		return nil, fmt.Errorf("backup: %s is one series of a backup; give the directory above it", d.Path)
	}
	r.next = s.number + 1
	for _, one := range ends(all) {
		if r.taken = append(r.taken, one.history); one.history == history {
			s = one
		}
	}
	r.history = s.history
	if s.forked != nil {
		log.Warn("beginning a new series. The old one stays until you delete it", "reason", s.forked)
		return r, nil
	}
	for len(s.steps) > 0 && r.at == nil {
		r.resume(s)
	}
	if r.at == nil {
		return r, nil
	}
	if r.series, r.repairs = s.dir, len(s.bases) == 0; r.repairs {
		return r, nil
	}
	r.base = s.bases[len(s.bases)-1]
	_ = disk.ReadFile(d.FS, r.base.path(), func(base *io.SectionReader) error { // the size only decides when the next base is due
		r.baseBytes = base.Size()
		return nil
	})
	return r, nil
}

// resume reads where the series ends. If it cannot, it makes the series forget its last file.
func (r *Recorder) resume(s *series) {
	last := s.steps[len(s.steps)-1] // without a base, it still tells whether a new one has the same history
	if paths := s.paths(); len(paths) > 0 {
		last = paths[len(paths)-1].last()
	}
	i := slices.IndexFunc(s.steps, func(f file) bool { return f.to == last.to })
	if i < 0 { // a base that is ahead of the logs
		s.forget(last)
		return
	}
	if err := r.dir.read(s.steps[i], func(c content) error { r.at = c.end; return nil }); err != nil {
		r.log.Warn("continuing before a file that cannot be read", "error", err)
		s.forget(s.steps[i])
	}
}

// Request returns the request whose responses the recorder expects.
func (r *Recorder) Request() *coordv1.FollowRequest {
	return &coordv1.FollowRequest{After: r.at, OnlyBase: r.onlyBase}
}

// ForBase returns another recorder, which adds one base to the series. It may run concurrently.
func (r *Recorder) ForBase() *Recorder {
	return &Recorder{dir: r.dir, log: r.log, onlyBase: true, series: r.series, at: r.at, repairs: r.repairs}
}

// baseDue reports whether the series needs a new base.
func (r *Recorder) baseDue() bool {
	old := r.at.GetIndex() > r.base.to && r.at.GetTimeMillis()-r.base.millis > baseInterval.Milliseconds()
	return r.at != nil && (r.repairs || old || r.logBytes > max(r.baseBytes, fewBytes))
}

// Add takes the next response. If that ends a file, the file is durable on return.
func (r *Recorder) Add(m *coordv1.FollowResponse) error {
	if r.part == nil && m.GetKind() == kindLog && m.GetEnd() != nil && len(m.GetData()) == 0 {
		r.idle = max(r.idle, m.GetIdleMillis())
		return nil
	}
	if r.part == nil || r.part.kind != m.GetKind() {
		if err := r.begin(m); err != nil {
			return err
		}
	}
	if _, err := r.part.Write(m.GetData()); err != nil || m.GetEnd() == nil {
		return err
	}
	p := r.part
	r.part, r.idle = nil, 0
	if p.kind == kindBase {
		return r.finishBase(p, m.GetEnd())
	}
	if _, err := p.finish(m.GetEnd()); err != nil {
		return err
	}
	if p.kind == kindDelta {
		r.log.Warn("closed a gap; the moments within it cannot be restored", "from-revision", r.at.GetRevision(), "to-revision", m.GetEnd().GetRevision())
	}
	r.at, r.logBytes = m.GetEnd(), r.logBytes+p.Written()
	return nil
}

// begin begins the file of a response.
func (r *Recorder) begin(m *coordv1.FollowResponse) (err error) {
	if r.part != nil || m.GetKind() != kindLog { // a gap follows
		if err := r.Close(); err != nil {
			return err
		}
	}
	switch of := m.GetKind(); {
	case of == kindBase:
		if !r.onlyBase {
			r.chooseSeries(m)
		}
		if err := r.dir.FS.MkdirAll(r.series); err != nil {
			return err
		}
	case of != kindLog && of != kindDelta || r.at == nil:
		return fmt.Errorf("the member sent an unexpected file of kind %v", of)
	}
	r.part, err = r.dir.begin(r.series, m.GetKind(), r.at.GetIndex(), r.at.GetChain())
	return err
}

// chooseSeries sets the directory for the first base of a call.
func (r *Recorder) chooseSeries(m *coordv1.FollowResponse) {
	end := r.at
	r.at, r.gap, r.gapAfter = nil, end != nil && m.GetContinues(), end.GetChain()
	switch {
	case r.gap:
		r.log.Warn("the cluster has compacted what the backup lacks; the moments until the next base cannot be restored", "from-revision", end.GetRevision())
		return
	case end != nil:
		r.log.Warn("beginning a new series: the cluster was restored or replaced. The old one stays until you delete it", "old", r.series)
	}
	name := historyName(m.GetClusterId(), m.GetHistory())
	if m.GetHistory() == 0 || slices.Contains(r.taken, name) { // the member has not proved that it continues that one
		name = historyName(m.GetClusterId(), r.dir.Unique())
	}
	r.series, r.history = filepath.Join(r.dir.Path, fmt.Sprintf("%04d-%s", r.next, name)), name
}

// betterHistory returns the history in the directory that a member may continue, if the request was about another one.
func (r *Recorder) betterHistory(first *coordv1.FollowResponse) string {
	name := historyName(first.GetClusterId(), first.GetHistory())
	if first.GetKind() == kindBase && !first.GetContinues() && name != r.history && slices.Contains(r.taken, name) {
		return name
	}
	return ""
}

func (r *Recorder) finishBase(p *part, end *coordv1.Point) error {
	defer p.Abort()
	// A restart reads an empty log instead of the base. After a gap it comes second: alone, it would look like missing files.
	first := !r.onlyBase || r.repairs
	if first {
		r.at = end
	}
	if first && !r.gap {
		if err := r.writeEmptyLog(end.GetTimeMillis(), 0); err != nil {
			return err
		}
	}
	base, err := p.finish(end)
	if err != nil {
		return err
	}
	r.noteBase(base, p.Written())
	r.log.Info("saved a base", "file", base.path(), "revision", base.revision, "bytes", p.Written())
	if r.gap {
		return r.writeEmptyLog(end.GetTimeMillis(), r.gapAfter)
	}
	return nil
}

func (r *Recorder) noteBase(base file, bytes int64) {
	r.base, r.baseBytes, r.logBytes, r.repairs, r.wroteBase = base, bytes, 0, false, true
}

// writeEmptyLog notes that nothing has changed until a time.
func (r *Recorder) writeEmptyLog(millis int64, chainBeforeGap uint64) error {
	p, err := r.dir.begin(r.series, kindLog, r.at.GetIndex(), r.at.GetChain())
	if err != nil {
		return err
	}
	end := proto.CloneOf(r.at)
	end.TimeMillis, end.ChainBeforeGap = millis, chainBeforeGap
	_, err = p.finish(end)
	return err
}

// noteIdle notes until when the backup is complete, unless a file says as much.
func (r *Recorder) noteIdle() error {
	idle := r.idle
	if r.idle = 0; idle <= r.at.GetTimeMillis() {
		return nil
	}
	return r.writeEmptyLog(idle, 0)
}

// Close deletes an unfinished file, and notes until when the backup is complete.
func (r *Recorder) Close() error {
	if r.part != nil {
		_ = r.part.Abort() // an error does not matter: the file only takes space, until the next Run
		r.part = nil
	}
	return r.noteIdle()
}
