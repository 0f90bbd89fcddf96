package csi

import (
	"strings"
	"testing"

	spec "github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
)

const mib = 1 << 20

const (
	oneNode   = spec.VolumeCapability_AccessMode_SINGLE_NODE_WRITER
	manyWrite = spec.VolumeCapability_AccessMode_MULTI_NODE_MULTI_WRITER
	manyRead  = spec.VolumeCapability_AccessMode_MULTI_NODE_READER_ONLY
)

// client calls a driver as Kubernetes does. Its helper methods fail the test if a call fails.
type client struct {
	t *testing.T
	spec.ControllerClient
	spec.GroupControllerClient
	spec.SnapshotMetadataClient
	spec.NodeClient
}

func connect(t *testing.T, socket string) client {
	t.Helper()
	conn, err := grpc.NewClient("unix://"+socket, grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithDefaultCallOptions(grpc.WaitForReady(true)))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	return client{t, spec.NewControllerClient(conn), spec.NewGroupControllerClient(conn), spec.NewSnapshotMetadataClient(conn), spec.NewNodeClient(conn)}
}

func (c client) ok(_ any, err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

// refuses returns a function that checks that a call failed with code and a message that contains text.
func (c client) refuses(code codes.Code, text string) func(any, error) {
	return func(_ any, err error) {
		c.t.Helper()
		if status.Code(err) != code || !strings.Contains(status.Convert(err).Message(), text) {
			c.t.Errorf("got %v, want %v with %q", err, code, text)
		}
	}
}

// capability returns a capability for a file system, or for a raw volume if fsType is "raw".
func capability(fsType string, mode spec.VolumeCapability_AccessMode_Mode) *spec.VolumeCapability {
	c := &spec.VolumeCapability{AccessMode: &spec.VolumeCapability_AccessMode{Mode: mode}}
	if c.AccessType = (&spec.VolumeCapability_Mount{Mount: &spec.VolumeCapability_MountVolume{FsType: fsType}}); fsType == "raw" {
		c.AccessType = &spec.VolumeCapability_Block{Block: &spec.VolumeCapability_BlockVolume{}}
	}
	return c
}

// newVolume returns a request for a volume. from is empty, or the ID of a snapshot or volume to clone.
func newVolume(name string, size int64, from string, parameters map[string]string) *spec.CreateVolumeRequest {
	r := &spec.CreateVolumeRequest{Name: name, CapacityRange: &spec.CapacityRange{RequiredBytes: size}, Parameters: parameters,
		VolumeCapabilities: []*spec.VolumeCapability{capability("", oneNode)}}
	if strings.Contains(from, "@") {
		r.VolumeContentSource = &spec.VolumeContentSource{
			Type: &spec.VolumeContentSource_Snapshot{Snapshot: &spec.VolumeContentSource_SnapshotSource{SnapshotId: from}}}
	} else if from != "" {
		r.VolumeContentSource = &spec.VolumeContentSource{
			Type: &spec.VolumeContentSource_Volume{Volume: &spec.VolumeContentSource_VolumeSource{VolumeId: from}}}
	}
	return r
}

func (c client) create(name string, size int64, from string, parameters map[string]string) string {
	c.t.Helper()
	made, err := c.CreateVolume(c.t.Context(), newVolume(name, size, from, parameters))
	c.ok(nil, err)
	return made.Volume.VolumeId
}

func (c client) delete(volumes ...string) {
	c.t.Helper()
	for _, id := range volumes {
		c.ok(c.DeleteVolume(c.t.Context(), &spec.DeleteVolumeRequest{VolumeId: id}))
	}
}

func (c client) snapshot(name, volume string) string {
	c.t.Helper()
	made, err := c.CreateSnapshot(c.t.Context(), &spec.CreateSnapshotRequest{Name: name, SourceVolumeId: volume})
	c.ok(nil, err)
	return made.Snapshot.SnapshotId
}

func (c client) deleteSnapshot(ids ...string) {
	c.t.Helper()
	for _, id := range ids {
		c.ok(c.DeleteSnapshot(c.t.Context(), &spec.DeleteSnapshotRequest{SnapshotId: id}))
	}
}

func (c client) publish(volume, node string, use *spec.VolumeCapability) (map[string]string, error) {
	published, err := c.ControllerPublishVolume(c.t.Context(), &spec.ControllerPublishVolumeRequest{VolumeId: volume, NodeId: node, VolumeCapability: use})
	return published.GetPublishContext(), err
}

func (c client) unpublish(volume, node string) {
	c.t.Helper()
	c.ok(c.ControllerUnpublishVolume(c.t.Context(), &spec.ControllerUnpublishVolumeRequest{VolumeId: volume, NodeId: node}))
}
