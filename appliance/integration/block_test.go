package integration

import (
	"bytes"
	"context"
	"errors"
	"testing"

	"petal/target/initiator"
	"petal/target/scsi"
)

// disk opens the demo's disk through a node, with an initiator that reconnects after losing its connection.
func (d *demo) disk(node int) *initiator.Disk {
	d.t.Helper()
	return d.diskNamed(node, "demo")
}

// diskNamed is like disk, for a named disk of the demo.
func (d *demo) diskNamed(node int, name string) *initiator.Disk {
	d.t.Helper()
	return openDisk(d.t, d.portal(node), "iqn.2026-11.petal:"+name)
}

// openDisk logs in to LUN 0 of a target.
func openDisk(t testing.TB, portal, target string) *initiator.Disk {
	t.Helper()
	awaitLogin(t, "iscsi://"+portal+"/"+target+"/0")
	ctx, cancel := context.WithTimeout(context.Background(), healLimit)
	defer cancel()
	s, err := initiator.Dial(ctx, initiator.URL{Host: portal, Target: target}, initiator.Options{Reconnect: healLimit})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { s.Close() })
	disk, err := initiator.OpenDisk(ctx, s)
	if err != nil {
		t.Fatal(err)
	}
	return disk
}

// retryTimeouts retries a command for as long as it times out, as hosts do.
func retryTimeouts(t testing.TB, command func() error) {
	t.Helper()
	var err error
	eventually(t, healLimit, "a command that is not BUSY", func() bool {
		err = command()
		answer, ok := errors.AsType[*initiator.StatusError](err)
		return !ok || answer.Status != scsi.StatusBusy && answer.Sense.Code != scsi.CodeCopyUnderrun
	})
	if err != nil {
		t.Fatal(err)
	}
}

// blockOf returns a 4 KiB block that contains text.
func blockOf(text string) []byte { return append([]byte(text), make([]byte, 4096-len(text))...) }

// stride is 1 MiB in sectors. Each step of this size reaches another link, on the next pair of neighbouring
// nodes.
const stride = 2048

// read counts the texts at the start of each of the first 16 MiB, read through a node. With four nodes, each
// pair of neighbours holds a quarter of them.
func (d *demo) read(node int) map[string]int {
	d.t.Helper()
	disk, texts, block := d.disk(node), map[string]int{}, make([]byte, 4096)
	for mib := range uint64(16) {
		retryTimeouts(d.t, func() error { return disk.Read(context.Background(), mib*stride, block) })
		texts[string(bytes.TrimRight(block, "\x00"))]++
	}
	return texts
}
