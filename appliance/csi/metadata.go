package csi

import (
	"cmp"
	"context"

	spec "github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"petal/appliance/api"
)

// maxRanges limits the number of ranges in one message.
const maxRanges = 4096

// GetMetadataAllocated lists the ranges of a snapshot that hold data. The rest reads as zeros.
func (c *controller) GetMetadataAllocated(r *spec.GetMetadataAllocatedRequest, stream spec.SnapshotMetadata_GetMetadataAllocatedServer) error {
	if err := require("snapshot ID", r.SnapshotId); err != nil {
		return err
	}
	send := func(size int64, list []*spec.BlockMetadata) error {
		return stream.Send(&spec.GetMetadataAllocatedResponse{
			BlockMetadataType: spec.BlockMetadataType_VARIABLE_LENGTH, VolumeCapacityBytes: size, BlockMetadata: list})
	}
	return c.listRanges(stream.Context(), r.SnapshotId, "", &ranges{next: r.StartingOffset, most: r.MaxResults, send: send})
}

// GetMetadataDelta lists the ranges that were written or discarded between two snapshots of a volume.
func (c *controller) GetMetadataDelta(r *spec.GetMetadataDeltaRequest, stream spec.SnapshotMetadata_GetMetadataDeltaServer) error {
	if err := require("base snapshot ID", r.BaseSnapshotId, "target snapshot ID", r.TargetSnapshotId); err != nil {
		return err
	}
	send := func(size int64, list []*spec.BlockMetadata) error {
		return stream.Send(&spec.GetMetadataDeltaResponse{
			BlockMetadataType: spec.BlockMetadataType_VARIABLE_LENGTH, VolumeCapacityBytes: size, BlockMetadata: list})
	}
	return c.listRanges(stream.Context(), r.TargetSnapshotId, r.BaseSnapshotId, &ranges{next: r.StartingOffset, most: r.MaxResults, send: send})
}

// ranges batches ranges into messages. It skips ranges that it has already seen, so that a listing can be
// restarted on another petal node without sending a range twice.
type ranges struct {
	next int64 // ranges that end at or before this offset are skipped
	most int32 // ranges per message; 0 means maxRanges
	send func(size int64, list []*spec.BlockMetadata) error

	size    int64 // of the snapshot
	pending []*spec.BlockMetadata
}

func (r *ranges) add(x api.Range) error {
	from, to := max(int64(x.Offset), r.next/sizeStep*sizeStep), int64(x.Offset+x.Length)
	if to <= r.next {
		return nil
	}
	if len(r.pending) == int(min(cmp.Or(r.most, maxRanges), maxRanges)) {
		if err := r.flush(); err != nil {
			return err
		}
	}
	r.pending, r.next = append(r.pending, &spec.BlockMetadata{ByteOffset: from, SizeBytes: to - from}), to
	return nil
}

func (r *ranges) flush() error {
	list := r.pending
	r.pending = nil
	return r.send(r.size, list)
}

// listRanges sends the ranges of a snapshot. It always sends at least one message, so that the caller learns
// the size.
func (c *controller) listRanges(ctx context.Context, id, baseID string, out *ranges) error {
	if out.most < 0 {
		return invalid("max_results is %d: it can't be negative", out.most)
	}
	return perform(ctx, c.cluster, func(petal *api.Client) error {
		s, err := c.snapshot(ctx, petal, id)
		var base api.Snapshot
		if err == nil && baseID != "" {
			base, err = c.snapshot(ctx, petal, baseID)
		}
		switch out.size = int64(s.Size); {
		case err != nil:
			return err
		case baseID != "" && volumeOf(base.Disk) != volumeOf(s.Disk):
			return invalid("snapshots %s and %s belong to different volumes", baseID, id)
		case out.next < 0 || out.next > out.size:
			return status.Errorf(codes.OutOfRange, "starting offset %d: snapshot %s has %d bytes", out.next, id, out.size)
		}
		if err := petal.Changes(ctx, s.Disk, api.Contents{Snapshot: s.Name, Since: base.Name}, out.add); err != nil {
			return err
		}
		return out.flush()
	})
}
