package drive

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// The files in testdata are the output of smartctl 7.3. Those of ATA drives come from its replay of made-up sectors.
func output(t testing.TB, name string) []byte {
	if strings.HasPrefix(name, "{") {
		return []byte(name)
	}
	text, err := os.ReadFile("testdata/" + name + ".json")
	if err != nil {
		t.Fatal(err)
	}
	return text
}

func nvme(warning, used, mediaErrors int) string {
	return fmt.Sprintf(`{"smart_status": {"passed": %t}, "nvme_smart_health_information_log":
		{"critical_warning": %d, "percentage_used": %d, "media_errors": %d}}`, warning == 0, warning, used, mediaErrors)
}

// ata returns the report of an ATA drive with one attribute and the standard indicator of wear.
func ata(family string, id int, name string, value, raw, indicator int) string {
	return fmt.Sprintf(`{"smart_status": {"passed": true}, "model_family": %q,
		"ata_smart_attributes": {"table": [{"id": %d, "name": %q, "value": %d, "raw": {"value": %d}}]},
		"ata_device_statistics": {"pages": [{"number": 1, "table": [{"offset": 8, "value": 77}]},
			{"number": 7, "table": [{"offset": 8, "value": %d}]}]}}`, family, id, name, value, raw, indicator)
}

// TestWearOfATADrives has figures that real drives have reported.
func TestWearOfATADrives(t *testing.T) {
	for _, c := range []struct {
		family                      string
		id                          int
		name                        string
		value, raw, indicator, want int
	}{
		{"Samsung based SSDs", 177, "Wear_Leveling_Count", 91, 1661, 0, 9},
		{"Samsung based SSDs", 177, "Wear_Leveling_Count", 1, 5622, 255, 100},
		{"Samsung based SSDs", 177, "Wear_Leveling_Count", 1, 2050, 119, 119},
		{"Samsung based SSDs", 233, "Media_Wearout_Indicator", 15, 2411724, 0, 0},
		{"Apple MacBook Air SSD", 177, "Wear_Leveling_Count", 0, 12, 255, 0},
		{"Intel 520 Series SSDs", 233, "Media_Wearout_Indicator", 99, 0, 255, 1},
		{"SK hynix SATA SSDs", 233, "Media_Wearout_Indicator", 1, 100, 0, 0},
		{"WD Blue / Red / Green SSDs", 230, "Media_Wearout_Indicator", 1, 4294967297, 0, 0},
		{"Dell Certified Intel S3520 Series SSDs", 245, "Percent_Life_Remaining", 92, 92, 0, 8},
		{"Crucial/Micron Client SSDs", 202, "Percent_Lifetime_Remain", 167, 189, 0, 189},
		{"Crucial/Micron RealSSD m4/C400", 202, "Perc_Rated_Life_Used", 45, 55, 2, 55},
		{"Crucial/Micron Client SSDs", 202, "Percent_Lifetime_Remain", 91, 91, 0, 9},
		{"Crucial/Micron RealSSD C300/P300", 202, "Percent_Lifetime_Used", 58, 6, 1, 1},
		{"Phison Driven SSDs", 231, "SSD_Life_Left", 100, 74, 0, 26},
		{"Phison Driven SSDs", 231, "SSD_Life_Left", 1, 99, 0, 1},
		{"Phison Driven SSDs", 231, "SSD_Life_Left", 0, 0, 33, 33},
		{"Kingston SSDNow UV400/500", 231, "SSD_Life_Left", 92, 8, 8, 8},
	} {
		if h, err := parseSmartctl([]byte(ata(c.family, c.id, c.name, c.value, c.raw, c.indicator))); err != nil || h.Worn != c.want {
			t.Errorf("%+v: %d, %v", c, h.Worn, err)
		}
	}
	hardDisk := `{"rotation_rate": 7200, ` + ata("", 0, "", 0, 0, 100)[1:]
	if h, err := parseSmartctl([]byte(hardDisk)); err != nil || h.Worn != 0 {
		t.Errorf("a hard disk: %d, %v", h.Worn, err)
	}
}

// TestExamine follows one drive through a series of checks.
func TestExamine(t *testing.T) {
	const day = 24 * time.Hour
	now, file := time.Unix(1e9, 0), filepath.Join(t.TempDir(), "drives.json")
	for i, step := range []struct {
		after        time.Duration
		serial, name string
		want         string // failing, warnings and unknown
	}{
		{0, "A", "ata-good", "[] [] "},
		{day, "A", "ata-pending", "[] [it has reported new defects (pending sectors: 2, reallocated sectors: 8)] "},
		{6 * day, "A", "ata-pending", "[] [it has reported new defects"},
		{day, "A", "ata-pending", "[] [] "},
		{day, "A", "ata-failed", "[it has failed its own health check its attribute Reallocated_Sector_Ct has passed the maker's threshold] [it has"},
		{8 * day, "A", "unsupported", "threshold] [] smartctl: /dev/vdb: Unable to detect device type"},
		{day, "B", "unsupported", "[] [] smartctl"}, // another drive at the same path
		{day, "B", nvme(2, 89, 0), "[] [] "},
		{day, "B", nvme(1|8, 101, 3),
			"[its spare blocks are nearly used up it has become read-only] [it has reported new defects (media errors: 3) it has used 101%"},
		{day, "C", `{"smart_status": {"passed": true}, "scsi_grown_defect_list": 4}`, "[] [it has reported new defects (grown defects: 4)] "},
		{day, "D", ata("", 197, "Current_Pending_Sector", 100, 1, 0), "[] [it has reported new defects (pending sectors: 1)] "},
		{day, "D", ata("", 197, "Current_Pending_Sector", 100, 0, 0), "[] [it has reported new defects (pending sectors: 1)] "},
		{6 * day, "D", ata("", 197, "Current_Pending_Sector", 100, 0, 0), "[] [] "},
		{day, "D", ata("", 197, "Current_Pending_Sector", 100, 1, 0), "[] [] "},
		{day, "D", ata("", 197, "Current_Pending_Sector", 100, 8, 0), "(pending sectors: 8)"},
		{8 * day, "D", ata("", 197, "Current_Pending_Sector", 100, 0, 0), "[] [] "},
		{day, "D", ata("", 197, "Current_Pending_Sector", 100, 3, 0), "(pending sectors: 3)"},
		{day, "E", ata("", 198, "Host_Reads_GiB", 100, 500, 254), "[] [it has used 254% of the writes that it is rated for] "},
		{day, "E", ata("", 198, "Host_Reads_GiB", 100, 600, 255), "[] [it has used 254% of the writes that it is rated for] "},
	} {
		now = now.Add(step.after)
		before, err := ReadReport(file)
		report := Examine(t.Context(), []Drive{{Path: "/dev/sda", Serial: step.serial}}, before, now,
			func(context.Context, string) ([]byte, error) { return output(t, step.name), nil })
		if err := errors.Join(err, WriteReport(file, report)); err != nil {
			t.Fatal(err)
		}
		h := report[0]
		got := fmt.Sprintf("%v %v %s", h.Failing, h.Warnings(now), h.Unknown)
		if !strings.Contains(got, step.want) || strings.HasSuffix(step.want, " ") && got != step.want {
			t.Errorf("check %d: %q, want %q", i, got, step.want)
		}
	}
}

func FuzzSmartctl(f *testing.F) {
	for _, name := range []string{"ata-good", "ata-failed", "unsupported", nvme(255, 255, 1), ata("Phison", 231, "SSD_Life_Left", 1, 2, 3)} {
		f.Add(output(f, name))
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		h := Examine(t.Context(), []Drive{{}}, nil, time.Unix(1, 0), func(context.Context, string) ([]byte, error) { return text, nil })[0]
		if all := fmt.Sprint(h.Failing, h.Warnings(h.Checked), h.Unknown); len(all) > 20*maxText || strings.ContainsAny(all, "\n\x1b`") {
			t.Errorf("%q", all)
		}
	})
}

// sysfs creates an encrypted mirror of a partition of an ATA drive and an NVMe drive, and returns its directory.
func sysfs(t *testing.T) string {
	root := t.TempDir()
	for name, text := range map[string]string{
		"sda/sda1/partition": "1\n", "sda/device/model": "Example HD   \n",
		"sda/device/vpd_pg80": "\x00\x80\x00\x28   ZX100\x00", "sda/queue/rotational": "1\n",
		"nvme0n1/device/model": "Example SSD\n", "nvme0n1/device/serial": "S7\x1b[2J \n", "nvme0n1/queue/rotational": "0\n",
		"md0/slaves/sda1": "->../../sda/sda1", "md0/slaves/nvme0n1": "->../../nvme0n1", "dm-0/slaves/md0": "->../../md0",
	} {
		path := filepath.Join(root, name)
		err := os.MkdirAll(filepath.Dir(path), 0o755)
		if target, link := strings.CutPrefix(text, "->"); link {
			err = errors.Join(err, os.Symlink(target, path))
		} else {
			err = errors.Join(err, os.WriteFile(path, []byte(text), 0o644))
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	return filepath.Join(root, "dm-0")
}

func TestDrivesBelow(t *testing.T) {
	all := below(sysfs(t))
	if got := fmt.Sprint(all); got != "[/dev/nvme0n1 (Example SSD, serial number S7 [2J) /dev/sda (Example HD, serial number ZX100)]" {
		t.Fatal(got)
	}
	if got := fmt.Sprintf("%q", []string{ClassOf(all), ClassOf(all[:1]), ClassOf(nil), ClassOf([]Drive{{Model: "QEMU HARDDISK", Rotates: true}})}); got !=
		`["hdd" "ssd" "" ""]` {
		t.Error(got)
	}
}

// TestMonitor checks the service time, and that a drive is still known after its file system has begun to hang.
func TestMonitor(t *testing.T) {
	disk := below(sysfs(t))[1]
	synctest.Test(t, func(t *testing.T) {
		m, hangs := NewMonitor(filepath.Join(t.TempDir(), "none")), make(chan struct{})
		defer close(hangs)
		m.under = func(string) []Drive { return []Drive{disk} }
		requests, busyMs := 0, 0
		work := func(n, eachMs int) State {
			requests, busyMs = requests+n, busyMs+n*eachMs
			os.WriteFile(filepath.Join(disk.sysfs, "stat"), fmt.Appendf(nil, "%8d 0 0 0 0 0 0 0 0 %d 0\n", requests, busyMs), 0o644)
			m.Update([]string{"/brick"}, nil)
			return m.States()["/brick"][0]
		}
		peers := []time.Duration{7 * time.Millisecond, 8 * time.Millisecond, time.Second}
		for i, step := range []struct{ requests, eachMs int }{{0, 0}, {2000, 8}, {2000, 90}, {10, 90}, {2000, 90}} {
			if s := work(step.requests, step.eachMs); s.SlowBeside(peers) != 0 {
				t.Errorf("slow after step %d: %v", i, s.ServiceTime)
			}
		}
		m.under = func(string) []Drive { <-hangs; return nil }
		s := work(2000, 90)
		if s.ServiceTime != 90*time.Millisecond || s.SlowBeside(peers) != 8*time.Millisecond || s.Serial != "ZX100" {
			t.Errorf("%+v", s)
		}
		if m.Update(nil, []string{"/brick"}); len(m.States()["/brick"]) != 1 {
			t.Error("the drive of a failed brick is forgotten")
		}
		if s.SlowBeside(peers[:1]) != 0 || s.SlowBeside([]time.Duration{20 * time.Millisecond, 20 * time.Millisecond}) != 0 {
			t.Error("the drive is slow beside a single peer, or beside peers that are slow too")
		}
	})
}

// TestSmartctlDoesNotDie checks that a drive that holds smartctl for ever is reported, and so are the other drives.
func TestSmartctlDoesNotDie(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		report := Examine(t.Context(), []Drive{{Path: "/dev/sda"}, {Path: "/dev/sdb"}}, nil, time.Now(), func(_ context.Context, path string) ([]byte, error) {
			if path == "/dev/sda" {
				<-t.Context().Done()
			}
			return output(t, "ata-good"), nil
		})
		if !strings.Contains(report[0].Unknown, "has not answered") || report[1].Unknown != "" {
			t.Errorf("the report is %+v", report)
		}
	})
}
