package transfer

import (
	"maps"
	"slices"
	"strings"
	"time"

	"petal/appliance/api"
	"petal/appliance/stream"
	"petal/cluster/meta"
	"petal/cluster/meta/disks"
	"petal/placement"
)

// SettingsOf returns the settings of a disk. One that is being converted has the layout that it is going to get.
func SettingsOf(s *meta.State, d *disks.Disk) api.RestoredDisk {
	g := s.PlacementOf(d.Family)
	if next := s.CopyOf(d.ID); next != nil && next.Copy.Replaces {
		g = s.PlacementOf(next.Family)
	}
	out := api.RestoredDisk{Name: d.Name, ID: meta.UUID(d.ID), Scheme: g.Scheme.String(), Class: string(g.Classes.Copies),
		Labels: LabelsOf(d.Labels), Limits: LimitsOf(d.Limits), WriteBack: d.WriteBack, ReadOnly: d.ReadOnly, OffloadByMap: d.ByMap}
	if g.Classes.Tiered() {
		out.Class, out.SealedClass = g.Classes.Copies.String(), g.Classes.Shards.String()
	}
	if g.Home != 0 {
		out.Home = s.NameOf(g.Home)
	}
	return out
}

// LabelsOf converts labels of the form "key=value" to those of the API. It returns nil if there are none.
func LabelsOf(stored []string) (labels map[string]string) {
	for _, label := range stored {
		if labels == nil {
			labels = map[string]string{}
		}
		key, value, _ := strings.Cut(label, "=")
		labels[key] = value
	}
	return labels
}

// LimitsOf converts limits to those of the API. It returns nil if there are none.
func LimitsOf(l disks.Limits) *api.Limits {
	if l == (disks.Limits{}) {
		return nil
	}
	return &api.Limits{IOPS: l.IOPS, Bandwidth: l.Bandwidth, Burst: uint64(l.Burst / time.Second)}
}

// settingsToBackUp returns the settings for a backup of a disk, or nil if the disk is gone. On a single node, one copy is no
// choice, so a larger cluster must not take it for one.
func settingsToBackUp(s *meta.State, disk meta.ID) *api.RestoredDisk {
	d := s.DiskByID(disk)
	if d == nil {
		return nil
	}
	settings := SettingsOf(s, d)
	if len(s.DataNodes()) == 1 && settings.Scheme == placement.Stripe.String() {
		settings.Scheme = ""
	}
	return &settings
}

// passingLabels are the keys of the labels that describe an operation on one disk, and would be wrong on another. The label "pve"
// is not among them, because the Proxmox plugin ignores it unless it fits the name of the disk.
var passingLabels = []string{disks.TransferKey, disks.UnfinishedKey, disks.ViewLabel, "pve-snapshot", "pve-request"}

// Inherit returns the requested disk with the settings of its original, as far as the request sets no others. The layout is
// returned separately, because only the destination knows how much of it is possible. original may be nil.
func Inherit(asked api.RestoredDisk, original *api.RestoredDisk) (api.RestoredDisk, *stream.Layout) {
	if original == nil {
		return asked, nil
	}
	labels := map[string]string{}
	for key, value := range original.Labels {
		if !slices.Contains(passingLabels, key) {
			labels[key] = value
		}
	}
	if asked.Home != "" || strings.HasPrefix(asked.Scheme, api.AnyParity) { // the home cannot follow the host then
		delete(labels, api.HomeLabel)
	}
	maps.Copy(labels, asked.Labels)

	d := asked
	d.Labels = labels
	if d.Limits == nil {
		d.Limits = original.Limits
	}
	d.WriteBack = d.WriteBack || original.WriteBack
	d.ReadOnly = d.ReadOnly || original.ReadOnly
	d.OffloadByMap = d.OffloadByMap || original.OffloadByMap
	return d, &stream.Layout{Scheme: original.Scheme, Class: original.Class, SealedClass: original.SealedClass, Home: original.Home}
}

// NoSettings is the warning for a restore that has found no settings of the original.
const NoSettings = "the backup is from before petal 0.5 and its disk is not here, so the new disk lacks the original's labels, limits and scheme; " +
	"set them with `petal disk set`"
