package offline

import (
	"strings"
	"testing"

	"petal/cluster"
	"petal/placement"
)

// TestOutlookOfSealedData checks that a disk whose sealed data is lost counts as gone, even if its other data is whole.
func TestOutlookOfSealedData(t *testing.T) {
	left, _ := describeOutlook(cluster.Outlook{Parts: []cluster.OutlookPart{{Copy: cluster.WholeCopy}}, SealedLost: placement.Buckets})
	if left.Left != "gone" || !strings.Contains(left.Text, "sealed data: 100 % gone") {
		t.Errorf("%+v", left)
	}
}

// TestOutlookOfDamagedDisk checks that a disk with an earlier loss is not simply called whole.
func TestOutlookOfDamagedDisk(t *testing.T) {
	left, _ := describeOutlook(cluster.Outlook{Parts: []cluster.OutlookPart{{Copy: cluster.WholeCopy}}, Damaged: true})
	if !strings.Contains(left.Text, "lost") {
		t.Errorf("%+v", left)
	}
}
