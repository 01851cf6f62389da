package maintenance

import (
	"cmp"
	"math"
	"time"
)

// Each divisor names a part of the quota.
const (
	// Old versions may take this part of the quota in memory, and of the default quota at least: 32 MiB.
	historyMemoryDivisor = 64
	// A file with less than this part free is nearly full.
	nearlyFullDivisor = 4
	// History is worth giving up for the file if it takes more than this part.
	minHistoryDivisor = 16
	// Puts must have added this part to a nearly full file before it counts as growing.
	minPutsDivisor = 64
	// One compaction frees at most this part, and at most half of the history. During the alarm NOSPACE, this part must be free.
	freedDivisor = 8
	// Puts of this part must follow an undo before an early compaction passes its source, and a deletion before one for the
	// file passes it. So a deletion or an undo that fills the store stops it, and loses nothing within the retention.
	keptDivisor = 32
)

// historySize finds the oldest part of a history that takes too much memory, or too much of the file. It applies while the
// retention is an upper bound.
//
// Without the alarm NOSPACE, only new puts make a history too large. A deletion does not: it turns keys into history, which
// undo needs. The writes of an undo do not either: each one starts the measurement of growth again.
type historySize struct {
	Member
	quotaBytes int64 // negative: none

	now      fileSize // at the last observe
	lastUndo int64    // kvcore.Store.LastUndo at the last observe

	memoryCheckedAt int64     // now.written when the memory was last added up
	crowdedSince    *fileSize // from which a file that is nearly full of history grows; nil for any other file
	inVainAt        time.Time // when the alarm last needed a compaction, and nothing could be freed
}

// fileSize is a measurement of the store, in bytes.
type fileSize struct {
	inUse   int64 // free pages do not count, because new writes reuse them
	written int64 // see kvcore.Counts.WrittenBytes
}

// observe measures the store. Call it at short intervals, also on followers.
func (h *historySize) observe() {
	// The file comes first, so that the puts that have filled it do not also count as its growth.
	_, h.now.inUse = h.Store.Size()
	isCrowded := h.isCrowded()
	h.now.written = h.Store.Counts().WrittenBytes()
	lastUndo := h.Store.LastUndo()

	switch {
	case lastUndo != h.lastUndo, !h.Node.Status().IsLeader():
		h.lastUndo, h.memoryCheckedAt, h.crowdedSince = lastUndo, h.now.written, nil
	case !isCrowded:
		h.crowdedSince = nil
	case h.crowdedSince == nil, h.now.inUse < h.crowdedSince.inUse:
		h.crowdedSince = new(h.now)
	}
}

// isCrowded reports whether the file is nearly full, and history is a real part of it.
func (h *historySize) isCrowded() bool {
	isNearlyFull := h.quotaBytes > 0 && h.now.inUse > h.quotaBytes-h.quotaBytes/nearlyFullDivisor
	return isNearlyFull && h.Store.TotalUsage().History > h.quotaBytes/minHistoryDivisor
}

// excess returns the revision at which to compact now, or 0.
func (h *historySize) excess() (revision int64) {
	// Until the records of a compaction are removed, the store looks as full as before.
	if !h.RetentionIsUpperBound() || h.Store.IsCompacting() {
		return 0
	}

	blocksAlarm := h.Now().Sub(h.inVainAt) >= withheldPause && h.blocksEndOfAlarm()
	if blocksAlarm || h.isGrowing() {
		revision = h.excessInFile()
	}
	if inMemory := h.excessInMemory(); inMemory > revision {
		revision = min(inMemory, h.limit())
	}

	if blocksAlarm && revision <= max(h.Store.CompactRevision(), 0) {
		h.inVainAt = h.Now()
	}
	return revision
}

// limit returns the revision that no early compaction may pass, because an undo may be unfinished.
func (h *historySize) limit() int64 {
	return cmp.Or(h.Store.RecentUndoSource(keptBytes(h.quotaBytes)), math.MaxInt64)
}

// RecentUndoSource returns the revision that an undo needs if it is unfinished, or 0.
func (q *Quota) RecentUndoSource() int64 { return q.Store.RecentUndoSource(keptBytes(q.AsMember())) }

func keptBytes(quotaBytes int64) int64 {
	if quotaBytes < 0 {
		return DefaultQuotaBytes / keptDivisor
	}
	return quotaBytes / keptDivisor
}

// excessInMemory reads the whole index of the history, so it waits until puts can have added a quarter of the limit.
func (h *historySize) excessInMemory() (revision int64) {
	limit := max(h.quotaBytes, DefaultQuotaBytes) / historyMemoryDivisor
	quarter := limit / 4
	if h.now.written-h.memoryCheckedAt < quarter {
		return 0
	}

	h.memoryCheckedAt = h.now.written
	return h.Store.RevisionThatLimitsMemory(limit, limit-quarter)
}

func (h *historySize) excessInFile() (revision int64) {
	h.crowdedSince = nil
	free := min(h.quotaBytes/freedDivisor, h.Store.TotalUsage().History/2)
	revision, err := h.Store.RevisionThatFrees(free, keptBytes(h.quotaBytes), h.limit())
	if err != nil {
		h.Logger.Warn("cannot find the history to compact", "error", err)
	}
	return revision
}

// isGrowing reports whether a crowded file has used up a quarter of its remaining room, and not only through deletions.
func (h *historySize) isGrowing() bool {
	from := h.crowdedSince
	if from == nil {
		return false
	}
	hasGrown := h.now.inUse-from.inUse > (h.quotaBytes-from.inUse)/4
	return hasGrown && h.now.written-from.written > h.quotaBytes/minPutsDivisor
}

// blocksEndOfAlarm reports whether a quota has raised the alarm NOSPACE, and only the history keeps it from ending.
func (h *historySize) blocksEndOfAlarm() bool {
	if h.quotaBytes < 0 || len(h.endsByItself()) == 0 {
		return false
	}

	// A defragmentation leaves some free pages, which count against the quota too.
	const maxSlackBytes = 10 << 20
	slack := min(maxSlackBytes, h.quotaBytes/4)
	enough := h.quotaBytes - h.quotaBytes/freedDivisor
	usage := h.Store.TotalUsage()
	if usage.History == 0 || h.now.inUse+slack <= enough {
		return false
	}

	// The index does not know the overhead of pages, so it gives only the proportion.
	currentKeys := float64(h.now.inUse) * float64(usage.Bytes) / float64(usage.Bytes+usage.History)
	return int64(currentKeys) < enough
}
