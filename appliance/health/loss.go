package health

import (
	"fmt"
	"time"

	"petal/appliance/api"
	"petal/cluster/meta"
	"petal/placement"
)

// lossProblems says that disks have lost data for good. Their health names them.
func lossProblems(s *meta.State) []string {
	lost := 0
	for _, d := range s.Disks() {
		if !d.LostSince.IsZero() {
			lost++
		}
	}
	if lost == 0 {
		return nil
	}
	return []string{fmt.Sprintf("data of %s is lost for good, and hosts read zeros or older data in its place: restore it from a backup; `petal disk list` shows which, and `petal disk show` how much", plural(lost, "disk"))}
}

// withLoss adds to a disk's health what the disk has lost for good.
func withLoss(h api.Health, s *meta.State, d *meta.Disk) api.Health {
	if d.LostSince.IsZero() {
		return h
	}
	g := s.GMap(s.Family(d.Family).GMap)
	var links []string
	for p := range uint32(g.NumLinks) {
		if d.Lost.Has(p) {
			links = append(links, placement.LinkID{GMap: g.ID, Position: p}.String())
		}
	}
	buckets := 0
	for _, p := range g.Table {
		if d.Lost.Has(uint32(p)) {
			buckets++
		}
	}
	since := d.LostSince
	h.LostLinks, h.LostSince = len(links), &since
	if h.State == "healthy" {
		h.State, h.Since = "degraded", &since
	}
	h.Why = append([]string{fmt.Sprintf("%s, %d %% of the disk, lost data for good at %s: hosts read zeros or older data there, without an error",
		someLinks(links), Percent(buckets), since.Local().Format(time.DateTime))}, h.Why...)
	if g.Scheme.Seals() {
		h.Why[0] += ", or get an I/O error where sealed data has too few shards"
	}
	h.Fix = append([]string{fmt.Sprintf("restore the disk from a backup, then `petal disk set %s --clear-loss`; or delete it", d.Name)}, h.Fix...)
	return h
}
