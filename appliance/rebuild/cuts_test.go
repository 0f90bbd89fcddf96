package rebuild

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"petal/appliance/backup"
)

// TestChooseCuts describes a disk as "NAME: BACKUP...", and a backup as CUT/COMPANIONS with an optional /NAME, if the disk had
// another one. Names are letters. A disk whose line begins with "+" has a later date than all cuts.
func TestChooseCuts(t *testing.T) {
	for _, x := range []struct{ name, disks, want string }{
		{"complete", "a: 1/b 2/b; b: 1/a 2/a", "2=ab"},
		{"the fire interrupts a backup", "a: 1/b 2/b; b: 1/a", "1=ab"},
		{"each disk lacks another cut", "a: 1/b 2/b 4/b; b: 1/a 3/a", "1=ab"},
		{"the first backup is interrupted", "a: 1/b; b:", "1=a-b"},
		{"a disk joins", "a: 1/b 2/bc; b: 1/a; c: 2/ab", "1=ab 2=c-b"},
		{"a disk joins, and has no backup yet", "a: 1/b; b: 1/a; c:", "1=ab"},
		{"a disk has left", "a: 1/bx 2/bx; b: 1/ax 2/ax", "2=ab"},
		{"a disk has left, and another has its name", "a: 1/b; +b:", "1=a"},
		{"plans are joined", "a: 1/ 3/b; b: 2/", "1=a 2=b"},
		{"a disk is renamed", "a: 1/x 2/x; b: 1/a/x", "1=ab"},
		{"two disks swap their names", "a: 1/a/b 2/b; b: 1/b/a", "1=ab"},
		{"the node's clock is behind", "+a: 1/b 2/b; +b: 1/a", "1=ab"},
		{"a backup is repeated", "a: 1/b 2/b 2/b; b: 1/a", "1=ab"},
		{"only a later disk orders two cuts", "a: 1/b; b: 1/a 2/", "1=a 2=b"},
	} {
		var disks []history
		for text := range strings.SplitSeq(x.disks, "; ") {
			name, backups, _ := strings.Cut(strings.TrimPrefix(text, "+"), ":")
			h := history{disk: new(Disk)}
			if h.disk.Name, h.disk.ID = name, name; text[0] == '+' {
				h.disk.Created = time.Unix(1, 0)
			}
			for _, word := range strings.Fields(backups) {
				f := strings.Split(word+"/"+name, "/")
				h.backups = append(h.backups, backup.Backup{DiskID: name, Cut: f[0], With: strings.Split(f[1], ""), Disk: f[2]})
			}
			disks = append(disks, h)
		}
		var got []string
		for _, c := range chooseCuts(disks) {
			text := c.backups[0].Cut + "="
			for _, b := range c.backups {
				text += b.DiskID
			}
			got = append(got, strings.TrimSuffix(fmt.Sprintf("%s-%s", text, strings.Join(c.lacks, "")), "-"))
		}
		if slices.Sort(got); strings.Join(got, " ") != x.want {
			t.Errorf("%s: chose %q, want %q", x.name, got, x.want)
		}
	}
}
