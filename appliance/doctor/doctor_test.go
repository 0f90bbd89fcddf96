package doctor

import (
	"context"
	"crypto/ed25519"
	"crypto/x509"
	"encoding/pem"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"petal/appliance/api"
	"petal/appliance/config"
	"petal/cluster"
	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
	"petal/cluster/mounts"
	"petal/cluster/peer"
	"petal/cluster/snapshot"
	"petal/cluster/times"
	_ "petal/tools/testenv" // the temporary directory may be in memory
)

// codesOf lists the codes of findings, except the one that depends on the clock of the machine that runs the test.
func codesOf(found []api.Condition) (codes []code) {
	for _, f := range found {
		if code(f.Code) != clockUnsynced {
			codes = append(codes, code(f.Code))
		}
	}
	return codes
}

func expect(t *testing.T, what string, check func(*report), want ...code) {
	t.Helper()
	r := reportOnNode("n1")
	if check(r); !slices.Equal(codesOf(r.findings()), want) {
		t.Errorf("%s: got %v, want the codes %v", what, r.findings(), want)
	}
}

const mountTable = `21 1 8:1 / / rw,relatime shared:1 - ext4 /dev/sda1 rw
22 21 8:16 / /mnt/old\040drive rw - ext4 /dev/sdb rw,nobarrier
23 21 8:32 / /mnt/a rw - ext4 /dev/sdc rw
24 23 8:48 / /mnt/a rw - btrfs /dev/sdd rw
25 21 0:30 / /run rw - tmpfs  rw
26 21 8:64 / /mnt/j rw - ext4 /dev/sde rw,data=journal
27 21 8:80 / /mnt/x rw,noatime - xfs /dev/sdf rw
`

// TestDrives checks how file systems and the times of durable writes are judged.
func TestDrives(t *testing.T) {
	at := func(path string, sync time.Duration) measured {
		return measured{path: path, mount: mounts.Parse(mountTable).Holding(path), sync: sync}
	}
	const usual = 300 * time.Microsecond
	hardDisk, full := at("/mnt/x", usual), at("/mnt/x", 0)
	hardDisk.rotating, full.err = true, syscall.ENOSPC
	for what, c := range map[string]struct {
		bricks []measured
		want   []code
	}{
		"sound":              {[]measured{at("/mnt/x/brick", usual), at("/mnt/ab", usual)}, nil},
		"no barriers":        {[]measured{at("/mnt/old drive", usual)}, []code{notDurable}},
		"memory":             {[]measured{at("/run/brick", time.Microsecond)}, []code{notDurable}},
		"the later mount":    {[]measured{at("/mnt/a/brick", usual)}, []code{fileSystemUnusual}},
		"journalled data":    {[]measured{at("/mnt/j", usual)}, []code{fileSystemUnusual}},
		"two on one":         {[]measured{at("/mnt/x/1", usual), at("/mnt/x/2", usual)}, []code{driveShared}},
		"too fast":           {[]measured{at("/mnt/x", 3*time.Microsecond)}, []code{syncTooFast}},
		"a cached hard disk": {[]measured{hardDisk}, []code{syncTooFast}},
		"slow":               {[]measured{at("/mnt/x", time.Second)}, []code{syncSlow}},
		"full":               {[]measured{full}, []code{notChecked}},
	} {
		expect(t, what, func(r *report) { r.judgeDrives(at("/var/lib/petal", usual), c.bricks) }, c.want...)
	}
	expect(t, "the node's directory in memory", func(r *report) { r.judgeDrives(at("/run/petal", usual), nil) }, notDurable)
}

// TestMeasure checks that a measurement leaves no file behind, and that a drive which hangs is reported as slow.
func TestMeasure(t *testing.T) {
	dir := t.TempDir()
	if d := measure(t.Context(), dir, nil); d.err != nil || d.sync <= 0 {
		t.Errorf("got %+v", d)
	}
	if files, _ := os.ReadDir(dir); len(files) > 0 {
		t.Errorf("the measurement has left %v", files)
	}
	measuring.Store(dir, true)
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	expect(t, "hanging", func(r *report) { r.judgeDrive(measureWithin(ended, dir, nil)) }, syncSlow)
}

func FuzzMounts(f *testing.F) {
	f.Add(mountTable, "/mnt/a")
	f.Fuzz(func(t *testing.T, table, path string) {
		if m := mounts.Parse(table).Holding(path); !strings.HasPrefix(path+"/", m.Point) {
			t.Errorf("%q is not below %q", path, m.Point)
		}
	})
}

// TestMachine checks how clocks, memory and the network are judged.
func TestMachine(t *testing.T) {
	conf := config.Default(t.TempDir())
	conf.Cache = 1 << 30
	expect(t, "enough memory", func(r *report) { r.judgeMemory(conf, 2<<30, 1<<20) })
	expect(t, "little memory", func(r *report) { r.judgeMemory(conf, 5<<28, 100<<20) }, memoryLow, memorySwapped)
	expect(t, "clocks", func(r *report) {
		r.checkClocks(map[string]time.Duration{"n2": time.Second, "n3": 3 * time.Second, "n4": -3 * time.Second})
	}, clocksDiffer)
	for want, p := range map[code]peer.Path{
		mtuBlocked: {Packet: 8948, LocalPacket: 8948, Sent: 9, Lost: 8, Blocked: true},
		packetLoss: {Packet: 1448, LocalPacket: 1448, Sent: 205, Lost: 5},
		mtuDiffers: {Packet: 1448, LocalPacket: 8948, Sent: 200},
	} {
		expect(t, string(want), func(r *report) { r.judgePath("n2", p) }, want)
	}
	expect(t, "sound network", func(r *report) { r.judgePath("n2", peer.Path{Packet: 1448, LocalPacket: 1460, Sent: 201, Lost: 1}) })
}

// TestPorts checks that a port which another program uses is found while the node is stopped.
func TestPorts(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	conf := config.Default(t.TempDir())
	conf.Portals[0].Listen = l.Addr().String()
	expect(t, "stopped", func(r *report) { r.checkOwnPorts(Machine{Config: conf}) }, portTaken, portalOnLoopback)
	expect(t, "running", func(r *report) { r.checkOwnPorts(Machine{Config: conf, Running: true}) }, portalOnLoopback)
}

// TestCertificate checks that a certificate is reported in its last month, and afterwards.
func TestCertificate(t *testing.T) {
	end := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	public, private, _ := ed25519.GenerateKey(nil)
	template := &x509.Certificate{SerialNumber: big.NewInt(1), NotBefore: end.AddDate(-1, 0, 0), NotAfter: end}
	certificate, _ := x509.CreateCertificate(nil, template, template, public, private)
	key, _ := x509.MarshalPKCS8PrivateKey(private)
	admin := config.Admin{Certificate: filepath.Join(t.TempDir(), "admin.pem")}
	text := append(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: certificate}), pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key})...)
	if err := os.WriteFile(admin.Certificate, text, 0o600); err != nil {
		t.Fatal(err)
	}
	expect(t, "two months before", func(r *report) { r.checkCertificate(admin, end.AddDate(0, -2, 0)) })
	expect(t, "a week before", func(r *report) { r.checkCertificate(admin, end.AddDate(0, 0, -7)) }, certificateExpiry)
	expect(t, "afterwards", func(r *report) { r.checkCertificate(admin, end.AddDate(0, 0, 1)) }, certificateExpiry)
}

// TestReview checks that a disk and a token are reported as they get older.
func TestReview(t *testing.T) {
	dir := t.TempDir()
	node, err := cluster.Open(cluster.Options{Dir: filepath.Join(dir, "node"), Name: "n1", CacheBytes: 4 << 20, Times: times.Default().Scale(15),
		Bricks: []cluster.BrickOptions{{Path: filepath.Join(dir, "brick"), Journal: 64 << 20, Segment: 4 << 20, Capacity: 256 << 20}}})
	if err != nil {
		t.Fatal(err)
	}
	defer node.Close(context.Background())
	now := time.Now()
	must := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	review := func(days int, want ...code) {
		t.Helper()
		if found := Review(node.State(), now.AddDate(0, 0, days)); !slices.Equal(codesOf(found), want) {
			t.Errorf("after %d days: got %v, want the codes %v", days, found, want)
		}
	}
	must(node.Propose(t.Context(), meta.Command(&metapb.Access{Name: "csi", Role: "operator", Hash: make([]byte, 32), Authority: make([]byte, 32),
		ExpiresMs: now.AddDate(0, 0, 60).UnixMilli()})))
	must(node.CreateDisk(t.Context(), cluster.DiskSpec{Name: "data", Size: 1 << 20, BlockSize: 512}))
	review(0)
	review(2, noSnapshot, noReplica)
	must(node.Snapshots().Take(t.Context(), []snapshot.CutDisk{{Disk: "data", Snapshot: "s"}}, nil))
	review(2, noReplica)
	review(40, noSnapshot, tokenExpiry, noReplica)
	must(node.Propose(t.Context(), meta.Command(&metapb.SetBackupStore{Store: &metapb.BackupStore{Name: "nas", Url: "/nas", Recipients: []string{"age1"},
		EncryptedSecrets: []byte{1}, KeyCheckedMs: now.AddDate(0, 0, -179).UnixMilli()}})))
	review(0)
	review(2, keyUnchecked, noReplica)

	reported := make(chan struct{})
	capacity := sync.OnceFunc(func() { close(reported) })
	look := func(s *meta.State) {
		if s.DataNodes()[0].AllBricks()[0].Capacity > 0 {
			capacity()
		}
	}
	node.Watch(look)
	look(node.State())
	<-reported
	review(0)
	must(node.CreateDisk(t.Context(), cluster.DiskSpec{Name: "large", Size: 1 << 30, BlockSize: 512, Target: "iqn.2026-11.petal:large"}))
	review(0, targetOpen, overcommitted)
}

// TestManual checks that docs/monitoring.md lists each code with its severity.
func TestManual(t *testing.T) {
	page, err := os.ReadFile("../../docs/monitoring.md")
	if err != nil {
		t.Fatal(err)
	}
	for c, severity := range severities {
		if row := "| `" + string(c) + "` | " + severity + " |"; !strings.Contains(string(page), row) {
			t.Errorf("docs/monitoring.md has no row that begins with %q", row)
		}
	}
}
