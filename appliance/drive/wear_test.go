package drive

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

func sas(used int) string {
	return fmt.Sprintf(`{"smart_status": {"passed": true}, "scsi_percentage_used_endurance_indicator": %d}`, used)
}

func nvmeSpares(available, threshold int) string {
	return strings.Replace(nvme(0, 3, 0), `"media`, fmt.Sprintf(`"available_spare": %d, "available_spare_threshold": %d, "media`, available, threshold), 1)
}

func withHours(hours int, report string) string {
	return fmt.Sprintf(`{"power_on_time": {"hours": %d}, `, hours) + report[1:]
}

func withThreshold(threshold int, report string) string {
	return strings.Replace(report, `"raw"`, fmt.Sprintf(`"thresh": %d, "raw"`, threshold), 1)
}

// TestWearIsReportedInTime checks when each kind of SSD gets a warning. Families and names are those of smartctl's database.
func TestWearIsReportedInTime(t *testing.T) {
	for name, c := range map[string]struct{ report, want string }{
		"NVMe, 89%":                {nvme(0, 89, 0), ""},
		"NVMe, 90%":                {nvme(0, 90, 0), "90% of the writes"},
		"NVMe, some spares used":   {nvmeSpares(20, 10), ""},
		"NVMe, few spares":         {nvmeSpares(19, 10), "90% of the spare blocks"},
		"NVMe, high threshold":     {nvmeSpares(100, 99), ""},
		"NVMe, virtual":            {nvmeSpares(0, 0), ""},
		"SAS, 89%":                 {sas(89), ""},
		"SAS, 90%":                 {sas(90), "90% of the writes"},
		"SATA, indicator":          {ata("", 0, "", 0, 0, 90), "90% of the writes"},
		"SandForce, lowest value":  {ata("SandForce Driven SSDs", 231, "SSD_Life_Left", 10, 1, 255), "90% of the writes"},
		"Samsung, 0 left":          {ata("Samsung based SSDs", 177, "Wear_Leveling_Count", 0, 3400, 0), "100%"},
		"Dell, 0 left":             {ata("Dell Certified Intel S3520 Series SSDs", 245, "Percent_Life_Remaining", 0, 0, 0), "100%"},
		"Micron, 0 left":           {ata("Crucial/Micron Client SSDs", 202, "Percent_Lifetime_Remain", 0, 0, 0), "100%"},
		"Phison, 0 left":           {withHours(20000, ata("Phison Driven SSDs", 231, "SSD_Life_Left", 100, 0, 0)), "100%"},
		"Silicon Motion, 0 left":   {ata("Silicon Motion based SSDs", 169, "Remaining_Lifetime_Perc", 100, 0, 0), "100%"},
		"0 left when new":          {withHours(5, ata("Silicon Motion based SSDs", 169, "Remaining_Lifetime_Perc", 100, 0, 0)), ""},
		"0 left, indicator denies": {ata("Silicon Motion based SSDs", 169, "Remaining_Lifetime_Perc", 100, 0, 4), ""},
		"Kingston UV400":           {ata("Kingston SSDNow UV400/500", 231, "SSD_Life_Left", 7, 93, 0), "93%"},
		"both values agree":        {ata("Silicon Motion based SSDs", 231, "SSD_Life_Left", 4, 4, 0), "96%"},
		"value with a threshold":   {withThreshold(5, ata("Marvell based SanDisk SSDs", 201, "Lifetime_Remaining%", 8, 83, 0)), "92%"},
		"meaning unknown":          {ata("Apacer SSDs", 231, "Lifetime_Left", 1, 99, 0), ""},
		"Micron, counts upwards":   {ata("Crucial/Micron RealSSD m4/C400", 202, "Perc_Rated_Life_Used", 100, 0, 0), ""},
		"WD, new":                  {ata("WD Blue / Red / Green SSDs", 230, "Media_Wearout_Indicator", 2, 0x0218_0050_0218, 0), ""},
		"WD, worn":                 {ata("WD Blue / Red / Green SSDs", 230, "Media_Wearout_Indicator", 91, 0x5b18_4050_5b18, 0), "91%"},
	} {
		h, err := parseSmartctl([]byte(c.report))
		if got := strings.Join(h.Warnings(time.Now()), "; "); err != nil || !strings.Contains(got, c.want) || c.want == "" && got != "" {
			t.Errorf("%s: %q, want %q (%v)", name, got, c.want, err)
		}
	}
}
