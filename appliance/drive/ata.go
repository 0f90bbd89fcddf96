package drive

import (
	"regexp"
	"strings"
)

// ataOutput is the part of smartctl's output that only ATA drives have.
//
// No standard defines the attributes. Smartctl names them from its database of drives, and falls back on a common name for
// the number, which may be wrong. The rules below therefore go by the name, and where that is such a fallback, by the maker too.
type ataOutput struct {
	Model  string `json:"model_name"`
	Family string `json:"model_family"` // empty unless the drive is in the database
	RPM    int    `json:"rotation_rate"`

	PowerOn    *struct{ Hours int }           `json:"power_on_time"`
	Attributes struct{ Table []ataAttribute } `json:"ata_smart_attributes"`
	Statistics struct {
		Pages []struct {
			Number int
			Table  []struct {
				Offset int
				Value  int64 // absent if the drive marks it as invalid
			}
		}
	} `json:"ata_device_statistics"`
}

type ataAttribute struct {
	ID         int
	Name       string
	Value      *int   // normalized; absent if the drive uses that byte for the raw value
	Threshold  int    `json:"thresh"`
	WhenFailed string `json:"when_failed"`
	Flags      struct{ Prefailure bool }
	Raw        struct{ Value uint64 }
}

// ataDefects names the attributes that count defects of the medium. A few SSDs use these numbers for other counters, which
// notDefects matches.
var (
	ataDefects = map[int]string{5: "reallocated sectors", 187: "uncorrectable errors", 197: "pending sectors", 198: "unreadable sectors"}
	notDefects = regexp.MustCompile(`^(Host_Reads|Read_Sectors|ECC_Error|Not_In_Use|Unknown)`)
)

// worn returns the percentage of its rated writes that an SSD has used, or 0 if that is unknown. Drives leave either the
// standard indicator or their own attribute at zero, or let it wrap around, so the highest figure counts.
func (o *ataOutput) worn() (percent int) {
	if o.RPM > 0 { // some hard disks have the indicator too, for a cache or for no known reason
		return 0
	}
	percent = o.indicator()
	for _, a := range o.Attributes.Table {
		if a.Value != nil {
			percent = max(percent, o.wornBy(a, *a.Value))
		}
	}
	return percent
}

// indicator returns the standard Percentage Used Endurance Indicator, or 0.
func (o *ataOutput) indicator() int {
	for _, page := range o.Statistics.Pages {
		for _, entry := range page.Table {
			if page.Number == 7 && entry.Offset == 8 && entry.Value < 255 { // SandForce controllers report 255 even when new
				return max(0, int(entry.Value))
			}
		}
	}
	return 0
}

// lifeLeft matches the many names that smartctl's database has for the remaining life.
var lifeLeft = regexp.MustCompile(`Life(time)?_(Left|Remain)|Remaining_Life`)

// wornBy returns the wear in percent that an attribute with the given normalized value shows, or 0 if it shows none.
func (o *ataOutput) wornBy(a ataAttribute, value int) int {
	madeBy := func(maker string) bool { return strings.Contains(strings.ToLower(o.Model+" "+o.Family), maker) }
	raw := a.Raw.Value
	micron := a.ID == 202 && strings.HasPrefix(a.Name, "Perc") // and Crucial; the raw value is what is used or what remains
	switch {
	case a.Name == "Wear_Leveling_Count" && (madeBy("samsung") || a.ID == 177 && madeBy("hynix")),
		a.Name == "Media_Wearout_Indicator" && (madeBy("intel") || madeBy("solidigm")):
		if value == 1 { // the value stops there
			return 100
		}
		return o.usedOf(uint64(value))
	case a.Name == "Media_Wearout_Indicator" && a.ID == 230 && madeBy("wd ") && raw&0xffff == raw>>32: // percent and hundredths, twice
		return int(raw >> 8 & 0xff)
	case micron && raw < 1<<16 && uint8(value+int(raw)) == 100: // the value is what remains, and continues from 0 to 255
		return int(raw)
	case micron && raw == uint64(value) && raw > 0, a.Name == "Percent_Life_Remaining", a.Name == "Drive_Life_Remaining%",
		a.Name == "SSD_Life_Left" && (madeBy("sandforce") || madeBy("uv400")):
		return o.usedOf(uint64(value))
	case a.Name == "Remaining_Lifetime_Perc", a.Name == "SSD_Life_Left" && madeBy("phison"): // the normalized value is often fixed at 100
		return o.usedOf(raw)
	case lifeLeft.MatchString(a.Name) && (raw == uint64(value) || a.Threshold > 0): // a value with a threshold falls towards it
		return o.usedOf(uint64(value))
	}
	return 0
}

// youngHours is the time of operation within which no SSD is believed to have used up its life.
const youngHours = 30 * 24

// usedOf turns a remaining life into a used one, in percent. Some drives report 0 all their life, so that counts only if neither
// the standard indicator nor the drive's age contradicts it.
func (o *ataOutput) usedOf(left uint64) int {
	young := o.PowerOn != nil && o.PowerOn.Hours < youngHours
	if left > 100 || left == 0 && (young || o.indicator() > 0) {
		return 0
	}
	return 100 - int(left)
}
