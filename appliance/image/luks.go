package image

import (
	"bytes"
	"encoding/json"
	"strconv"
)

// luks reads the header of a LUKS volume. The data usually fills the rest of the device, so the header records only where it begins.
func (h Head) luks() layout {
	const name, version, payload, jsonArea = "LUKS volume", 6, 104, 4096
	if h.be(version, 2) == 1 {
		return layout{name: name, needs: (h.be(payload, 4) + 1) * sectorSize, unsure: true}
	}
	var header struct {
		Segments map[string]struct {
			Offset    uint64 `json:",string"`
			Size      string // in bytes, or "dynamic"
			Integrity any    // if present, Size omits the tags
		}
	}
	text, _, _ := bytes.Cut(h.from(jsonArea), []byte{0})
	l := layout{name: name}
	if json.Unmarshal(text, &header) != nil {
		return l
	}
	for _, segment := range header.Segments {
		size, err := strconv.ParseUint(segment.Size, 10, 64)
		l.needs = max(l.needs, times(1, max(size, sectorSize), segment.Offset))
		l.unsure = l.unsure || err != nil || segment.Integrity != nil
	}
	return l
}
