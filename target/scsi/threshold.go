package scsi

import "encoding/binary"

// The Logical Block Provisioning mode page, 1Ch/02h (SBC-4 4.7.3.7, 6.5.9):
//
//	offset  bytes
//	0       4      page header with SPF
//	4       1      SITUA; always 0, so every nexus is notified
//	16      8      each descriptor: ENABLED, type and arming (1), resource (1), reserved (2), count (4)

// ThresholdKind identifies a descriptor of the page by its position. The more severe kinds come last.
type ThresholdKind uint8

const (
	ThresholdUsed      ThresholdKind = iota // the unit's used space rises to Count threshold sets
	ThresholdAvailable                      // the available space falls to Count threshold sets
	ThresholdWarning                        // the available space falls to Count percent; Count cannot be changed
	ThresholdCritical                       // like ThresholdWarning, with a lower Count
	thresholdKinds
)

// Threshold holds the fields of a descriptor that an initiator may change.
type Threshold struct {
	Enabled bool
	Count   uint32
}

// Thresholds holds the mode parameters of thin provisioning.
type Thresholds struct {
	Report bool // LBPERE of the error recovery page: a threshold that is reached causes a unit attention
	Of     [thresholdKinds]Threshold
}

const (
	thresholdsAt   = 16
	thresholdBytes = 8

	thresholdEnabled = 0x80
	thresholdPercent = 0x08 // THRESHOLD TYPE 001b
	thresholdRising  = 0x01 // THRESHOLD ARMING 001b
)

// thresholdForms holds the fixed fields of each descriptor. The field resource identifies the quantity that the
// threshold applies to. Its value is the parameter code of that quantity in log page 0Ch.
var thresholdForms = [thresholdKinds]struct{ flags, resource uint8 }{
	ThresholdUsed:      {thresholdRising, logUsed},
	ThresholdAvailable: {0, logAvailable},
	ThresholdWarning:   {thresholdPercent, logPercent},
	ThresholdCritical:  {thresholdPercent, logPercent},
}

// Offset returns where the descriptor begins in the page, in bytes. That is the INFORMATION field
// of the unit attention THIN PROVISIONING SOFT THRESHOLD REACHED.
func (k ThresholdKind) Offset() int { return thresholdsAt + thresholdBytes*int(k) }

func provisioningPage(v ModeValues) []byte {
	p := make([]byte, thresholdsAt, thresholdKinds.Offset())
	p[0], p[1], p[3] = modeSPF|ModeExceptions, SubpageProvisioning, uint8(cap(p)-4)
	for k, t := range v.Thresholds.Of {
		form := thresholdForms[k]
		if t.Enabled {
			form.flags |= thresholdEnabled
		}
		p = binary.BigEndian.AppendUint32(append(p, form.flags, form.resource, 0, 0), t.Count)
	}
	return p
}

// provisioningChangeable returns the mask of the bits that an initiator may change.
func provisioningChangeable() []byte {
	p := make([]byte, thresholdsAt)
	for _, form := range thresholdForms {
		count := uint32(0xFFFFFFFF)
		if form.flags&thresholdPercent != 0 {
			count = 0
		}
		p = binary.BigEndian.AppendUint32(append(p, thresholdEnabled, 0, 0, 0), count)
	}
	return p
}

func takeProvisioning(p []byte, v *ModeValues) {
	for k := range thresholdKinds {
		d := p[k.Offset():]
		v.Thresholds.Of[k] = Threshold{d[0]&thresholdEnabled != 0, binary.BigEndian.Uint32(d[4:])}
	}
}
