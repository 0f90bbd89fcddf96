package csi

import (
	"crypto/sha256"
	"fmt"
	"regexp"
	"strings"
)

// Disks have no labels, so volumes are recognized by their names:
//
//	PREFIX-NAME-CHECK    k8s-pvc-0b1f0c52-7a6e-4c0b-9d55-3f2f5c1d8e11-6b955a
//
// CHECK is a digest of the preceding text, so that a disk that an administrator named k8s-data is not
// mistaken for a volume.
const (
	maxVolumeName   = 40 // leaves room for prefix, check and goneSuffix in the 63 bytes of a disk's name
	maxSnapshotName = 63
	goneSuffix      = ".gone"
)

var (
	validPrefix = regexp.MustCompile(`^[a-z0-9]{1,10}$`)
	plainName   = regexp.MustCompile(`^[a-z0-9][a-z0-9-]*$`)
	volumeForm  = regexp.MustCompile(`^([a-z0-9]{1,10}-[a-z0-9.-]{1,40})-([0-9a-f]{6})$`)
	notPlain    = regexp.MustCompile(`[^a-z0-9]+`)
)

// shortName converts a name that Kubernetes has chosen to a valid petal name of at most limit bytes. A name that
// matches plainName and fits is unchanged. Any other name is shortened, and gets a dot and a digest at its end.
// Unchanged names never contain a dot, so the two kinds cannot collide.
func shortName(name string, limit int) string {
	if len(name) <= limit && plainName.MatchString(name) {
		return name
	}
	sum := sha256.Sum256([]byte(name))
	tail := fmt.Sprintf(".%x", sum[:10])
	head := "x" + notPlain.ReplaceAllString(strings.ToLower(name), "-")
	return head[:min(len(head), limit-len(tail))] + tail
}

func checkDigits(text string) string {
	sum := sha256.Sum256([]byte(text))
	return fmt.Sprintf("%x", sum[:3])
}

// volumeID returns the volume ID for a name that Kubernetes has chosen.
func volumeID(prefix, name string) string {
	text := prefix + "-" + shortName(name, maxVolumeName)
	return text + "-" + checkDigits(text)
}

// isVolumeID reports whether id is a result of volumeID, with any prefix.
func isVolumeID(id string) bool {
	m := volumeForm.FindStringSubmatch(id)
	return m != nil && m[2] == checkDigits(m[1])
}

// owns reports whether id is a volume ID with this controller's prefix.
func (c *controller) owns(id string) bool {
	return strings.HasPrefix(id, c.prefix+"-") && isVolumeID(id)
}

// volumeOf returns the volume ID for a disk, even if the volume has been deleted.
func volumeOf(disk string) string { return strings.TrimSuffix(disk, goneSuffix) }
