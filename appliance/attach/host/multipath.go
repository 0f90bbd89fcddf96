package host

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"

	"petal/cluster/atomicfile"
)

// The settings for petal's disks are in packaging/multipath/petal.conf. The host's own settings can defeat them, and
// cannot be changed without affecting its other disks. FitMultipath compensates for them in a file of its own.
const (
	// fitFile sorts after petal.conf and petal-client.conf, so that it takes precedence.
	fitFile = "/etc/multipath/conf.d/petal.generated.conf"
	// fitProduct matches every product. It tells the entry of fitFile from the other entries for petal's disks.
	fitProduct = ".+"
	// wwidPattern matches the WWIDs of all petal disks; see lun.NAA.
	wwidPattern = "^36025045"

	shippedChecks = 18 // no_path_retry in petal.conf
	noPathSeconds = 90 // what these checks last with the default polling_interval

	// minRecoverySeconds is how long a host must wait before it resends a command on another path, at the time scale 1.
	minRecoverySeconds = 5
)

const fitHeader = `# petal attach writes and removes this file, to adapt the settings for petal's disks to the host's own.
# It affects no other disks. Make your changes in petal-client.conf or petal.conf, and run petal attach again.
`

const fitExceptions = `blacklist_exceptions {
	wwid "` + wwidPattern + `"
	device {
		vendor "^PETAL"
		product ".*"
	}
}
`

const fitChecks = `devices {
	device {
		vendor "PETAL"
		product "` + fitProduct + `"
		no_path_retry %d
	}
}
`

// multipathSettings holds what concerns petal in the output of multipath -t.
type multipathSettings struct {
	interval   int    // polling_interval, in seconds
	checks     string // no_path_retry of petal's disks, apart from fitFile
	overridden string // no_path_retry in the section overrides
	blacklist  bool   // the blacklist has WWIDs, or all vendors
	named      bool   // the blacklist names a petal disk, which no exception may undo: the host may boot from it
	excepted   bool   // wwidPattern is among the exceptions
}

func parseMultipath(text string) (s multipathSettings) {
	var section, vendor, product string
	for line := range strings.Lines(text) {
		key, value, _ := strings.Cut(strings.TrimSpace(line), " ")
		if value = strings.Trim(value, `"`); value == "{" && line[0] != '\t' {
			section = key
		}
		switch section + " " + key {
		case "defaults polling_interval":
			s.interval, _ = strconv.Atoi(value)
		case "blacklist wwid":
			s.blacklist, s.named = true, s.named || strings.Contains(value, wwidPattern[2:])
		case "blacklist vendor":
			s.blacklist, s.named = s.blacklist || value == ".*", s.named || strings.Contains(value, "PETAL")
		case "blacklist_exceptions wwid":
			s.excepted = s.excepted || value == wwidPattern
		case "devices vendor":
			vendor = value
		case "devices product":
			product = value
		case "devices no_path_retry":
			if strings.Contains(vendor, "PETAL") && product != fitProduct {
				s.checks = value
			}
		case "overrides no_path_retry":
			s.overridden = value
		}
	}
	return s
}

// fit returns the text that fitFile should have, given the text that it has. It is empty if the file is not needed.
func (s multipathSettings) fit(old string) (text string) {
	if s.blacklist && !s.named && (!s.excepted || strings.Contains(old, fitExceptions)) {
		text = fitExceptions
	}
	if s.checks == strconv.Itoa(shippedChecks) && s.interval > 0 && s.interval*shippedChecks < noPathSeconds { // another number is the administrator's
		text += fmt.Sprintf(fitChecks, (noPathSeconds+s.interval-1)/s.interval)
	}
	if text == "" {
		return ""
	}
	return fitHeader + text
}

// checkQueueing returns an error if the host's settings let I/O fail during a restart of the cluster.
func (s multipathSettings) checkQueueing() error {
	checks, _ := strconv.Atoi(s.overridden)
	switch {
	case s.overridden != "" && s.overridden != "queue" && checks*s.interval < noPathSeconds:
		return fmt.Errorf("the section overrides of multipath.conf sets no_path_retry to %s, so I/O does not wait %d s for a path; "+
			"move that setting to the devices that need it", s.overridden, noPathSeconds)
	case s.overridden == "" && s.checks == "":
		return errors.New("multipath has no settings for petal's disks, so I/O may fail while nodes restart; install the package petal-client")
	}
	return nil
}

// fitting lets one goroutine at a time change fitFile.
var fitting sync.Mutex

// FitMultipath exempts petal's disks from the host's blacklist, unless that names one of them, and lets their I/O wait 90 s
// for a path whatever the host's polling_interval is. It changes nothing for other disks. An error does not prevent attaching,
// so callers only report it.
func (h Host) FitMultipath() error {
	fitting.Lock()
	defer fitting.Unlock()
	out, err := h.output("multipath", "-t")
	if err != nil {
		return nil // Attach fails too, and says why
	}
	s, file := parseMultipath(out), h.Root+fitFile
	old, _ := os.ReadFile(file)
	switch text := s.fit(string(old)); text {
	case string(old):
		return s.checkQueueing()
	case "":
		err = remove(file)
	default:
		if err = os.MkdirAll(filepath.Dir(file), 0o755); err == nil {
			err = atomicfile.Write(file, []byte(text), atomicfile.Options{Perm: 0o644, Temp: fmt.Sprint(file, ".", os.Getpid())})
		}
	}
	if err == nil {
		err = h.run("multipathd", "reconfigure")
	}
	if err != nil {
		return fmt.Errorf("cannot adapt the multipath settings to this host; `multipathd reconfigure` applies %s: %w", fitFile, err)
	}
	return s.checkQueueing()
}

// CheckResendTime returns an error if a session with the disk's target gives up on a path before its commands have expired.
func (d Disk) CheckResendTime() error {
	for _, s := range d.sessions() {
		if seconds, err := strconv.Atoi(attribute(string(s), "recovery_tmo")); err == nil && seconds >= 0 && seconds < minRecoverySeconds {
			return fmt.Errorf("this host resends a write on another path in less than %d s, so an old write can overwrite a newer one; "+
				"raise fast_io_fail_tmo in multipath.conf, also in the section overrides", minRecoverySeconds)
		}
	}
	return nil
}
