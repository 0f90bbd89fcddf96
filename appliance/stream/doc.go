// Package stream implements the format in which disk contents are exported from a cluster and imported into one. A
// stream holds a whole snapshot, or the changes since an earlier snapshot. Stream files are kept for years, so every
// version of petal must read all earlier versions of the format.
//
//	offset  bytes
//	0       8      "PETALDSK"
//	8       4      version: 1
//	12      4      CRC32C of the preceding bytes
//	16             frames: one header frame, any number of extent frames, one end frame
//
// All numbers are little-endian. A frame is:
//
//	0       4      kind: 1 header, 2 extents, 3 end
//	4       4      length of the body, at most 2 MiB
//	8       8      offset of the frame in the stream, to detect missing or misplaced frames
//	16      8      header: 0; extents: disk offset of the first extent; end: size of the disk
//	24      4      CRC32C of the body
//	28      4      CRC32C of the preceding 28 bytes
//	32             the body
//
// The body of the header frame is a [Header] in JSON; readers ignore unknown fields.
//
// The body of an extent frame is one zstd frame with at most 4096 extents and 1 MiB of data. Each extent is an 8-byte
// offset, an 8-byte length and the data. If the highest bit of the length is set, the extent is all zeros and has no data.
// If the next bit is set too, the extent's contents are lost (see [Extent]).
// Extents ascend and do not overlap. A range that no extent covers is zero in a full stream, and unchanged in an
// incremental one.
//
// The body of the end frame is empty. A stream without an end frame is incomplete.
package stream
