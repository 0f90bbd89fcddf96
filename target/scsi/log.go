package scsi

import "encoding/binary"

// Log pages.
const (
	LogSupported    uint8 = 0x00
	LogProvisioning uint8 = 0x0C // Logical Block Provisioning, SBC-3 6.3.4
)

// AppendLogSupported appends log page 00h, which lists itself and the given pages.
func AppendLogSupported(b []byte, pages ...uint8) []byte {
	return append(append(b, LogSupported, 0, 0, uint8(1+len(pages)), LogSupported), pages...)
}

// Parameters of the Logical Block Provisioning log page.
const (
	logAvailable = 0x0001 // available LBA mapping resource count
	logUsed      = 0x0002 // used LBA mapping resource count
	logPercent   = 0x0003 // available provisioning resource percentage

	LogProvisioningLast = logPercent // the greatest parameter code
)

// The scope of a resource count indicates which units share the resource.
const (
	scopeDedicated = 0x01
	scopeShared    = 0x02
)

// Resources holds the values of log page 0Ch. The counts are numbers of threshold sets. VPD page B2h reports the
// size of one threshold set. The available space is shared with other logical units, and the used space belongs to
// this one.
type Resources struct {
	Available, Used uint32
	Percent         uint8 // percentage of the resources that is available
}

// AppendLogProvisioning appends log page 0Ch, with the log parameters whose code is greater than or equal to the
// argument first.
func AppendLogProvisioning(b []byte, first uint16, r Resources) []byte {
	start := len(b)
	b = append(b, LogProvisioning, 0, 0, 0)
	add := func(code uint16, count uint32, scope uint8) {
		if code < first {
			return
		}
		b = binary.BigEndian.AppendUint16(b, code)
		b = append(b, 0x03, 8) // FORMAT AND LINKING 11b: binary list
		b = binary.BigEndian.AppendUint32(b, count)
		b = append(b, scope, 0, 0, 0)
	}
	add(logAvailable, r.Available, scopeShared)
	add(logUsed, r.Used, scopeDedicated)
	add(logPercent, uint32(r.Percent)<<16, scopeShared) // this value occupies only the first two bytes of the field
	return closePage(b, start)
}
