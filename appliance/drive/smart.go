package drive

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"time"

	"petal/appliance/bounded"
	"petal/cluster/atomicfile"
)

// ReportFile is where petal-smart.service stores its findings. Only root may write it.
const ReportFile = "/var/lib/petal-smart/drives.json"

// Health is what a drive reports about itself.
type Health struct {
	Drive
	Checked time.Time `json:"checked"`
	Unknown string    `json:"unknown,omitempty"` // why the last check had no result; the other fields are then from an earlier check
	Failing []string  `json:"failing,omitempty"` // the reasons why the drive considers itself to be failing
	Worn    int       `json:"worn_percent,omitempty"`

	SparesUsed int `json:"spares_used_percent,omitempty"` // of the spare blocks that an NVMe drive can use before it reports a failure

	// Errors holds the counters of defects that are not zero, by name. Most count over the drive's life, and many drives
	// work for years with a few defects. Only an increase is therefore a warning sign. See remember for counters that fall.
	Errors map[string]uint64 `json:"errors,omitempty"`
	Rose   time.Time         `json:"errors_rose,omitzero"` // the last check that found a higher counter
}

// warnFor is how long an increase of a drive's errors is reported.
const warnFor = 7 * 24 * time.Hour

// warnWorn is the percentage of an SSD's rated writes or spare blocks from which it is reported. The rest must last for the
// replacement of several drives, because the copies of a mirror wear at the same rate, and some makes turn read-only at 100.
// It cannot be higher, because the figure of SandForce controllers stops there while they have spare blocks.
const warnWorn = 90

func (h *Health) roseLately(now time.Time) bool {
	return !h.Rose.IsZero() && now.Sub(h.Rose).Abs() < warnFor // a time in the future comes from a wrong clock
}

// remember compares a new result with the previous one, and sets Rose.
//
// The count of pending sectors can fall, and on some SSDs it changes between 0 and 1 all the time. A counter therefore keeps its
// highest value while an increase is reported, and afterwards falls no lower than 1.
func (h *Health) remember(was Health) {
	h.Rose, h.Worn = was.Rose, cmp.Or(h.Worn, was.Worn)
	for name, n := range was.Errors {
		if !was.roseLately(h.Checked) {
			n = 1
		}
		h.Errors[name] = max(h.Errors[name], n)
	}
	for name, n := range h.Errors {
		if n > was.Errors[name] {
			h.Rose = h.Checked
		}
	}
}

// Warnings returns the reasons to expect that the drive will fail, although it does not consider itself to be failing.
func (h *Health) Warnings(now time.Time) (reasons []string) {
	if h.roseLately(now) && len(h.Errors) > 0 {
		var counts []string
		for _, name := range slices.Sorted(maps.Keys(h.Errors)) {
			counts = append(counts, fmt.Sprintf("%s: %d", name, h.Errors[name]))
		}
		reasons = append(reasons, "it has reported new defects ("+strings.Join(counts, ", ")+")")
	}
	if h.Worn >= warnWorn {
		reasons = append(reasons, fmt.Sprintf("it has used %d%% of the writes that it is rated for", h.Worn))
	}
	if h.SparesUsed >= warnWorn {
		reasons = append(reasons, fmt.Sprintf("it has used %d%% of the spare blocks that it can do without", h.SparesUsed))
	}
	return reasons
}

// smartctlOutput is the part of the output of smartctl --json that petal uses.
type smartctlOutput struct {
	ataOutput
	Smartctl struct{ Messages []struct{ String string } }
	Status   *struct{ Passed bool } `json:"smart_status"`
	NVMe     *struct {
		Warning     int    `json:"critical_warning"`
		Used        int    `json:"percentage_used"`
		MediaErrors uint64 `json:"media_errors"`
		Spare       uint8  `json:"available_spare"`
		LeastSpare  uint8  `json:"available_spare_threshold"`
	} `json:"nvme_smart_health_information_log"`
	GrownDefects uint64 `json:"scsi_grown_defect_list"`
	SCSIWorn     int    `json:"scsi_percentage_used_endurance_indicator"`
}

// nvmeFailures explains the bits of the field Critical Warning in NVMe's health log. The bit for the temperature is left
// out, because a drive that is too hot needs cooling and not a replacement.
var nvmeFailures = map[int]string{0: "its spare blocks are nearly used up", 2: "it reports that it has become unreliable",
	3: "it has become read-only", 4: "its protection against power loss has failed"}

// parseSmartctl returns the fields Failing, Worn, SparesUsed and Errors of a drive's Health. It fails if smartctl has no verdict.
func parseSmartctl(text []byte) (h Health, err error) {
	var out smartctlOutput
	if err := json.Unmarshal(text, &out); err != nil {
		return h, fmt.Errorf("the output of smartctl cannot be read (version 7.0 or later is needed): %w", err)
	}
	if out.Status == nil {
		if messages := out.Smartctl.Messages; len(messages) > 0 {
			return h, errors.New("smartctl: " + messages[0].String)
		}
		return h, errors.New("the drive does not report its health")
	}
	h.Worn, h.Errors = max(out.SCSIWorn, out.worn()), map[string]uint64{"grown defects": out.GrownDefects}
	for _, a := range out.Attributes.Table {
		if name := ataDefects[a.ID]; name != "" && !notDefects.MatchString(a.Name) {
			h.Errors[name] = a.Raw.Value & 0xffff // some makers store other values in the upper bytes
		}
		if a.WhenFailed == "now" && a.Flags.Prefailure && len(h.Failing) < len(ataDefects) {
			h.Failing = append(h.Failing, "its attribute "+printable(a.Name)+" has passed the maker's threshold")
		}
	}
	if log := out.NVMe; log != nil {
		h.Worn, h.Errors["media errors"] = log.Used, log.MediaErrors
		if least := int(log.LeastSpare); 0 < least && least < 100 && log.Spare >= log.LeastSpare { // below the threshold, the drive is failing
			h.SparesUsed = max(0, 100*(100-int(log.Spare))/(100-least))
		}
		for _, bit := range slices.Sorted(maps.Keys(nvmeFailures)) {
			if log.Warning>>bit&1 != 0 {
				h.Failing = append(h.Failing, nvmeFailures[bit])
			}
		}
	} else if !out.Status.Passed {
		h.Failing = slices.Insert(h.Failing, 0, "it has failed its own health check")
	}
	maps.DeleteFunc(h.Errors, func(_ string, n uint64) bool { return n == 0 })
	return h, nil
}

// smartctlTimeout limits the check of one drive.
const smartctlTimeout = time.Minute

// Smartctl returns the output of smartctl for a drive. It needs root.
func Smartctl(ctx context.Context, path string) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, smartctlTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, "smartctl", "--json", "--info", "--health", "--attributes", "--log=ssd", path)
	cmd.WaitDelay = time.Second
	out, err := cmd.Output()
	switch {
	case errors.Is(err, exec.ErrNotFound):
		return nil, errors.New("smartctl is not installed; it is in the package smartmontools")
	case ctx.Err() != nil:
		return nil, errors.New("smartctl did not finish in time")
	case len(out) > 0: // the exit status is not zero if the drive has any problem
		return out, nil
	}
	return nil, err
}

// Examine returns the health of the drives. The argument "before" is the previous result, and smartctl is normally the
// function Smartctl.
func Examine(ctx context.Context, drives []Drive, before []Health, now time.Time, smartctl func(context.Context, string) ([]byte, error)) []Health {
	all := make([]Health, len(drives))
	var wg sync.WaitGroup
	for i, d := range drives {
		wg.Go(func() {
			was := healthOf(d, before)
			// A process that waits for a drive may not die when it is killed. It must not withhold the results of the other drives.
			text, err := bounded.Call(ctx, d.Path, smartctlTimeout+bounded.CancelGrace, func(func()) ([]byte, error) { return smartctl(ctx, d.Path) })
			var h Health
			if err == nil {
				h, err = parseSmartctl(text)
			}
			if err != nil { // a failing drive must not seem to recover when it stops answering
				h = was
				h.Unknown = printable(err.Error())
			}
			if h.Drive, h.Checked = d, now; err == nil { // otherwise h shares its map with the other paths to the drive
				h.remember(was)
			}
			all[i] = h
		})
	}
	wg.Wait()
	return all
}

// healthOf returns the entry of a drive in a report, or an entry that says that there is none.
func healthOf(d Drive, report []Health) Health {
	h := Health{Unknown: "it has not been checked yet"}
	if at := slices.IndexFunc(report, func(h Health) bool { return h.identity() == d.identity() }); at >= 0 {
		h = report[at]
	}
	h.Drive = d
	return h
}

// maxReport limits the size of a report, in bytes. A drive takes about 300.
const maxReport = 1 << 20

// ReadReport returns the results of Examine that a file holds. A missing file holds none.
func ReadReport(file string) (report []Health, err error) {
	f, err := os.Open(file)
	if errors.Is(err, os.ErrNotExist) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	defer f.Close()
	if err := json.NewDecoder(io.LimitReader(f, maxReport)).Decode(&report); err != nil {
		return nil, fmt.Errorf("%s is damaged: %w", file, err)
	}
	return report, nil
}

// WriteReport replaces a file atomically and durably by the results of Examine, readable by everyone.
func WriteReport(file string, report []Health) error {
	text, err := json.Marshal(report)
	if err != nil {
		return err
	}
	return atomicfile.Write(file, text, atomicfile.Exactly(0o644))
}
