package csi

import (
	"cmp"
	"context"

	spec "github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"petal/appliance/api"
)

// maxRanges is how many ranges one message has at most.
const maxRanges = 4096

// GetMetadataAllocated lists the ranges of a snapshot that hold data. The rest reads as zeros.
func (c *controller) GetMetadataAllocated(r *spec.GetMetadataAllocatedRequest, stream spec.SnapshotMetadata_GetMetadataAllocatedServer) error {
	if err := require("snapshot ID", r.SnapshotId); err != nil {
		return err
	}
	return c.listRanges(stream.Context(), r.SnapshotId, "", &ranges{next: r.StartingOffset, most: r.MaxResults, send: func(size int64, list []*spec.BlockMetadata) error {
		return stream.Send(&spec.GetMetadataAllocatedResponse{BlockMetadataType: spec.BlockMetadataType_VARIABLE_LENGTH, VolumeCapacityBytes: size, BlockMetadata: list})
	}})
}

// GetMetadataDelta lists the ranges that were written or discarded between two snapshots of a volume.
func (c *controller) GetMetadataDelta(r *spec.GetMetadataDeltaRequest, stream spec.SnapshotMetadata_GetMetadataDeltaServer) error {
	if err := require("base snapshot ID", r.BaseSnapshotId, "target snapshot ID", r.TargetSnapshotId); err != nil {
		return err
	}
	return c.listRanges(stream.Context(), r.TargetSnapshotId, r.BaseSnapshotId, &ranges{next: r.StartingOffset, most: r.MaxResults, send: func(size int64, list []*spec.BlockMetadata) error {
		return stream.Send(&spec.GetMetadataDeltaResponse{BlockMetadataType: spec.BlockMetadataType_VARIABLE_LENGTH, VolumeCapacityBytes: size, BlockMetadata: list})
	}})
}

// ranges sends ranges in messages, from an offset on. It leaves out what it has had, so another node
// may begin the list again.
type ranges struct {
	next int64 // offset before which nothing is wanted any more
	most int32 // ranges in a message; 0: any number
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

// listRanges sends at least one message, from which the caller learns the size.
func (c *controller) listRanges(ctx context.Context, id, baseID string, out *ranges) error {
	if out.most < 0 {
		return invalid("max_results is %d: it can't be negative", out.most)
	}
	return tell(ctx, c.cluster, func(petal *api.Client) error {
		s, err := c.snapshot(ctx, petal, id)
		var base api.Snapshot
		if err == nil && baseID != "" {
			base, err = c.snapshot(ctx, petal, baseID)
		}
		switch out.size = int64(s.Size); {
		case err != nil:
			return err
		case baseID != "" && volumeOf(base.Disk) != volumeOf(s.Disk):
			return invalid("snapshots %s and %s are of different volumes", baseID, id)
		case out.next < 0 || out.next > out.size:
			return status.Errorf(codes.OutOfRange, "starting offset %d: snapshot %s has %d bytes", out.next, id, out.size)
		}
		if err := petal.Changes(ctx, s.Disk, api.Contents{Snapshot: s.Name, Since: base.Name}, out.add); err != nil {
			return err
		}
		return out.flush()
	})
}
