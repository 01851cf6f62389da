// Package wal is the write-ahead log of a Raft member. It stores entries and the HardState
// in append-only segment files, with one write and one fdatasync per batch.
//
// # Files
//
// The name of a segment has its sequence number and the index of the first entry expected in it,
// both in 16 hex digits. Sequence numbers have no gaps. A file that ends in .tmp is an unfinished
// segment; Open removes it.
//
//	0000000000000007-00000000000186a1.wal   sealed
//	0000000000000008-0000000000030d41.wal   active: the last one, appended to
//	0000000000000009.tmp                    blank, prepared in the background
//
// A segment has its full size from the start. fallocate reserves its space, which reads as zeros,
// and zeros mark the end of the log. Without fallocate, real writes fill the segment.
//
// The first fdatasync of a reserved block also flushes metadata, which costs more than a small
// frame does. So while frames are small, an append now and then writes 256 KiB of zeros behind its
// frame. These bytes read as zeros before and after, whatever a crash keeps. Large frames get no
// zeros, so their blocks are written once.
//
// All numbers are little-endian.
//
//	offset 0                 4096                                    size
//	+------------------------+-------+-------+-----+-------+---------+
//	| segment header         | frame | frame | ... | frame | zeros   |
//	+------------------------+-------+-------+-----+-------+---------+
//
//	segment header, zero-padded to 4096 bytes:
//	  0  magic "coordwal"      8 bytes
//	  8  version               u32
//	 12  CRC of this header    u32   CRC32C of all 4096 bytes, this field taken as zero
//	 16  salt                  u64   random, chosen once by Create, the same in all segments
//	 24  sequence              u64
//	 32  size of the file      u64
//	 40  previous end          u64   where the frames of the segment before end; 0 in the first segment
//	 48  next frame number     u64   counted from 1 over all segments
//	 56  before: index, term   u64 ×2   the last entry, or snapshot, before this segment
//	 72  HardState: term, vote, commit   u64 ×3   at the start of this segment
//	 96  chain                 u32   of the last frame of the segment before
//	100  length of metadata    u32
//	104  metadata
//
//	frame, zero-padded to a multiple of 8 bytes:
//	  0  magic "fram"          u32
//	  4  CRC of this header    u32   over bytes 8 to 24; starts from the CRC of salt and sequence, xor offset/8
//	  8  frame number          u64
//	 16  length of payload     u32
//	 20  chain                 u32   CRC32C of the padded payload, continued from the chain of the frame before
//	 24  payload: records
//
//	record:
//	  0  kind                  u8    1 entry, 2 HardState, 3 snapshot
//	  1  entry type            u8
//	  2  zero                  u16
//	  4  length of data        u32
//	  8  term                  u64
//	 16  index (HardState: vote)   u64
//	 24  data                  (HardState: commit, u64)
//
// The header has the HardState and the position before the first entry of the segment. So a
// segment does not need the older ones, and they can be deleted, oldest first.
//
// # What one crash can tear
//
// A Save with sync writes one frame, and frame n+1 is written only after the fdatasync of frame n
// has returned nil. A Save without sync stays in memory and becomes part of the next frame. So two
// frames are never unsynced at the same time. The header and name of a segment are durable before
// its first frame is written, and the header is written only when the last frame of the segment
// before is durable. Therefore:
//
//   - At most the last frame of the last segment can be incomplete after a crash, and then it was never acknowledged.
//   - A frame header proves that everything before it was durable. So does a later segment.
//
// An incomplete frame is a torn tail if no frame header and no segment follows it. Open zeroes it
// durably before anything else is written there, and reports it in Recovered.TornBytes. If a frame
// header or a segment follows, the frame was complete once, and Open fails with ErrCorrupt. Open
// looks for such a header at every 8-byte boundary up to the end of the segment. A frame header has
// its own CRC. So this takes one pass, whatever lengths the headers claim, and a header is proof
// even if its own payload is torn. That CRC includes salt, sequence and offset. So bytes from
// another position or another log do not pass as a frame here, and neither does a value from a user
// who knows this format.
//
// Some data that Open finds may be only in the page cache: the process before may have been killed
// between a write and its sync, or may have stopped because a sync failed. A later sync does not
// repair a failed one. This can affect only the last frame and the name of the last segment,
// because a frame is written only when the one before is durable. Open writes that frame again and
// syncs both.
//
// A frame may begin in the sector where the frame before ends. The write then repeats the old
// bytes of that sector unchanged. The log assumes that after a crash each byte of such a
// sector is either old or new.
//
// # What is detected, and what is not
//
// A CRC32C covers every byte up to the end of the last frame, including the padding, so damage
// stays unnoticed only with a chance of about 2^-32. Open refuses damage to a segment header, to
// the frames of a sealed segment, and to any frame but the last. It zeroes bytes after the last
// frame of the active segment that are not zero, and counts them as torn. It ignores such bytes in
// a sealed segment, because the next segment's header records where the frames end.
//
// Entries reads an entry again without its frame. It compares a checksum of the record, which Save or Open has kept
// in memory.
//
// Damage to the last frame looks like a torn write, even if the frame was acknowledged, and Open
// drops that frame. A last frame of zeros only, and missing last segments, look like that too. The
// log alone cannot detect this. The owner of a store can: it should check that the store has not
// applied an index beyond the last entry. Missing oldest segments look like released ones; then
// Recovered.Snapshot is beyond the index that the store has applied.
package wal
