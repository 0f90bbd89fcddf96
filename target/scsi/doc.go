// Package scsi holds the formats of SCSI block storage as pure functions:
// CDBs and the table of supported commands, sense data, INQUIRY and vital
// product data, mode and log pages, persistent reservation data, TransportIDs,
// and the parameter lists of UNMAP, GET LBA STATUS, REPORT TARGET PORT GROUPS
// and the copy commands. References are to SPC-4 (revision 37), SBC-3 (revision 36), SAM-5
// and, for WRITE ATOMIC, SBC-4.
//
// The package has no state and does no I/O. Package lun makes all decisions about a logical unit.
// All data from initiators is parsed here, after a check of its length. A parser never panics, and
// never allocates memory for a length field before it has compared that field with the length of
// the data.
//
//	 initiator                   this package                     package lun
//	CDB --------------> Lookup (one row per command) ----------> handler by Kind
//	parameter list ---> Parse... (bounded) --------------------> request
//	                    Append..., ...Page <-------------------- parameter data
//	sense data <------- Sense.Append <-------------------------- Sense
package scsi
