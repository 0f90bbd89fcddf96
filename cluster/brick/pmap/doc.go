// Package pmap is a brick's physical map. For each chunk and epoch it holds an Entry, which says where the blocks lie, and
// has their checksums. The package owns the format of entries (key.go, value.go), their cache (hot.go, chain.go), scans (scan.go),
// and the handling of Pebble's files and errors (mapfs.go, pebbleerrors.go).
//
// The map is a Pebble database without a write-ahead log, because the journal serves as its log. A crash loses the most
// recent batches, but keeps all earlier ones. The applied mark, an LSN stored in the map, shows where they end: the effect
// of every record up to that LSN is in the map.
//
// The brick builds the batches, because it keeps other tables in the same database, such as the lists of missing blocks,
// which must change together with the entries. It follows three rules, so that the applied mark is correct, and the
// journal has all records after it:
//
//   - Every batch sets the applied mark.
//   - The map is flushed before the journal is trimmed.
//   - Pebble's Ingest is never used, because an ingested table could become durable before earlier batches.
package pmap
