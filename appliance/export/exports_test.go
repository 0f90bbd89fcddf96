package export

import (
	"context"
	"errors"
	"log/slog"
	"path/filepath"
	"testing"

	"petal/cluster"
	"petal/cluster/meta/metapb"
	"petal/cluster/times"
	"petal/target"
	"petal/target/initiator"
	"petal/target/iscsi"
	"petal/target/lun"
	"petal/target/scsi"
)

// loneNode opens a node that runs alone, and closes it when the test ends.
func loneNode(t *testing.T) *cluster.Node {
	dir := t.TempDir()
	brick := cluster.BrickOptions{Path: filepath.Join(dir, "brick"), Journal: 64 << 20, Segment: 4 << 20, Capacity: 256 << 20}
	node, err := cluster.Open(cluster.Options{Dir: filepath.Join(dir, "node"), Name: "n1", CacheBytes: 4 << 20,
		Times: times.Default().Scale(15), Bricks: []cluster.BrickOptions{brick}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { node.Close(context.Background()) })
	return node
}

// exporting returns the Exporter of a lone node, and the address of its portal. Only the test applies states.
func exporting(t *testing.T) (*Exporter, string) {
	e := New(Config{Node: loneNode(t), Log: slog.New(slog.DiscardHandler)})
	t.Cleanup(e.server.Close)
	at, err := e.server.Listen(target.Portal{Listen: "127.0.0.1:0", TPGT: 1})
	if err != nil {
		t.Fatal(err)
	}
	return e, at.String()
}

func TestExports(t *testing.T) {
	e, portal := exporting(t)
	ctx := t.Context()
	const name = "iqn.2026-11.petal:data"
	disk, err := e.node.CreateDisk(ctx, cluster.DiskSpec{Name: "data", Size: 1 << 20, BlockSize: 512, Target: name})
	if err != nil {
		t.Fatal(err)
	}
	e.Apply(e.node.State())

	t.Run("a reset through another node raises the matching unit attention", func(t *testing.T) {
		nexus := e.targets[name].device.Attach(lun.NexusConfig{TargetPort: 1})
		attention := func() scsi.Code {
			c := &lun.Command{CDB: make([]byte, 16)} // TEST UNIT READY
			nexus.Begin(c)
			sense, _ := scsi.ParseSense(c.Sense)
			return sense.Code
		}
		attention()
		for hard, want := range map[bool]scsi.Code{false: scsi.CodeBusDeviceReset, true: scsi.CodeBusReset} {
			if err := e.node.Reset(ctx, disk.ID, hard); err != nil {
				t.Fatal(err)
			}
			e.Apply(e.node.State())
			if got := attention(); got != want {
				t.Errorf("%v, want %v", got, want)
			}
		}
	})

	t.Run("discovery is refused if its secret cannot be decrypted", func(t *testing.T) {
		if _, err := initiator.Discover(ctx, portal, initiator.Options{}); err != nil {
			t.Fatal(err)
		}
		corrupt := &metapb.SetChap{Chap: &metapb.Chap{User: "u", EncryptedSecret: make([]byte, 48)}}
		if _, err := e.node.Propose(ctx, &metapb.Command{Kind: &metapb.Command_SetChap{SetChap: corrupt}}); err != nil {
			t.Fatal(err)
		}
		e.Apply(e.node.State())
		_, err := initiator.Discover(ctx, portal, initiator.Options{})
		if refused, ok := errors.AsType[*initiator.LoginError](err); !ok || refused.Status != iscsi.LoginAuthFailure || len(e.Problems()) != 1 {
			t.Errorf("discovery: %v; problems: %q", err, e.Problems())
		}
	})
}
