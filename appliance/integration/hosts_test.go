package integration

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"petal/appliance/api"
	"petal/target/initiator"
	"petal/target/scsi"
	"petal/tools/testenv"
)

const sharedTarget = "iqn.2026-11.petal:demo"

func hostName(host string) string { return "iqn.2026-11.host:" + host }

// TestHostsOfATarget checks with libiscsi and QEMU that accounts, masks, subnets and portal sets apply on
// every node, and that access revoked on one node is revoked for sessions on another.
func TestHostsOfATarget(t *testing.T) {
	testenv.Long(t)
	testenv.Need(t, testenv.Libiscsi)
	testenv.Need(t, testenv.QEMU)
	d := startCluster(t, t.TempDir(), "--size", "16MiB", "--scale", "3") // libiscsi would not survive an expired lease
	d.well("disk", "create", "logs", "--size", "8MiB", "--no-export")
	d.well("target", "group", "add", "web", hostName("a"), hostName("b"))
	d.well("target", "group", "add", "db", hostName("b"), hostName("c"))
	d.well("target", "map", sharedTarget, "logs", "--to", "db")
	d.well("target", "mask", sharedTarget, "0", "--to", "web")
	for who, user := range map[string]string{"web": "web", "db": "db", hostName("c"): "carol"} {
		file := filepath.Join(t.TempDir(), "secret")
		if err := os.WriteFile(file, []byte("secret-of-the-"+user), 0o600); err != nil {
			t.Fatal(err)
		}
		d.well("target", "chap", sharedTarget, "--for", who, "--user", user, "--secret-file", file)
	}
	d.wantAccountsAndMasks()
	d.wantNarrowing()
	d.wantPortalSet()

	d.well("target", "rename", sharedTarget, sharedTarget+"2", "--force")
	if o := d.inquire(3, sharedTarget+"2", "a", "web", 0); o.status != 0 {
		t.Errorf("under the new name: %s", o.stderr)
	}
	d.well("target", "acl", sharedTarget+"2", "--from", "192.0.2.0/24")
	if o := d.inquire(3, sharedTarget+"2", "a", "web", 0); !strings.Contains(o.stderr, "Authorization failure") {
		t.Errorf("from another subnet: %+v", o)
	}
}

func (d *demo) withCHAP(node int, user string) string {
	return fmt.Sprintf("iscsi://%s%%secret-of-the-%s@%s", user, user, d.portal(node))
}

func (d *demo) inquire(node int, target, host, user string, lun int) outcome {
	return run(d.t, runLimit, "iscsi-inq", "-i", hostName(host), fmt.Sprintf("%s/%s/%d", d.withCHAP(node, user), target, lun))
}

func (d *demo) qemuInfo(node int, host, user string, lun int) outcome {
	return run(d.t, runLimit, "qemu-img", "info", "--object", "secret,id=s,data=secret-of-the-"+user, "--image-opts",
		fmt.Sprintf("driver=iscsi,transport=tcp,portal=%s,target=%s,lun=%d,initiator-name=%s,user=%s,password-secret=s",
			d.portal(node), sharedTarget, lun, hostName(host), user))
}

func (d *demo) wantAccountsAndMasks() {
	t := d.t
	for _, c := range []struct{ host, user, luns string }{{"a", "web", "Lun:0"}, {"b", "web", "Lun:0 Lun:1"},
		{"b", "db", "Lun:0 Lun:1"}, {"c", "carol", "Lun:1"}} {
		out := must(t, runLimit, "iscsi-ls", "-s", "-i", hostName(c.host), d.withCHAP(2, c.user))
		if got := regexp.MustCompile(`Lun:\d+`).FindAllString(out, -1); strings.Join(slices.Compact(slices.Sorted(slices.Values(got))), " ") != c.luns {
			t.Errorf("%s as %s should see %s:\n%s", c.host, c.user, c.luns, out)
		}
	}
	if out := must(t, runLimit, "iscsi-ls", "-i", hostName("stranger"), "iscsi://"+d.portal(3)); strings.Contains(out, sharedTarget) {
		t.Errorf("a host without an account discovers:\n%s", out)
	}
	for host, user := range map[string]string{"a": "db", "c": "db"} {
		if o := d.inquire(4, sharedTarget, host, user, 1); !strings.Contains(o.stderr, "Authentication failure") {
			t.Errorf("%s as %s: %+v", host, user, o)
		}
	}
	if o := d.qemuInfo(3, "c", "carol", 1); !strings.Contains(o.stdout, "8 MiB") {
		t.Errorf("QEMU at its LUN: %+v", o)
	}
	if o := d.qemuInfo(3, "c", "carol", 0); !strings.Contains(o.stderr, "LOGICAL_UNIT_NOT_SUPPORTED") {
		t.Errorf("QEMU at a hidden LUN: %+v", o)
	}
}

func (d *demo) logIn(node int, host, user string) *initiator.Session {
	s, err := initiator.Dial(context.Background(), initiator.URL{Host: d.portal(node), Target: sharedTarget},
		initiator.Options{Name: hostName(host), User: user, Secret: "secret-of-the-" + user})
	if err != nil {
		d.t.Fatal(err)
	}
	d.t.Cleanup(s.Close)
	return s
}

// senseAt returns the result of TEST UNIT READY.
func senseAt(s *initiator.Session, lun uint16) (scsi.Code, error) {
	probe := initiator.Task{LUN: scsi.EncodeLUN(lun), CDB: initiator.TestUnitReady()}
	err := s.Do(context.Background(), &probe)
	sense, _ := scsi.ParseSense(probe.Sense)
	return sense.Code, err
}

func (d *demo) wantNarrowing() {
	asWeb, asDB := d.logIn(2, "b", "web"), d.logIn(3, "b", "db")
	senseAt(asWeb, 0) // the unit attention of a new session
	d.well("target", "group", "remove", "db", hostName("b"))
	for lun, want := range []scsi.Code{scsi.CodeReportedLUNsChanged, scsi.CodeLUNotSupported} {
		if got, err := senseAt(asWeb, uint16(lun)); got != want {
			d.t.Errorf("LUN %d after the host has left a group: %v, %v; want %v", lun, got, err, want)
		}
	}
	if got, err := senseAt(asDB, 0); got != 0 || err == nil {
		d.t.Errorf("a session with the account of that group goes on: %v", got)
	}
}

func (d *demo) wantPortalSet() {
	t := d.t
	stays, goes := d.logIn(2, "a", "web"), d.logIn(3, "a", "web")
	d.well("target", "offer", sharedTarget, "--nodes", "n2,n4")
	if got, err := senseAt(goes, 0); got != 0 || err == nil {
		t.Errorf("a session at another node goes on: %v", got)
	}
	out := must(t, runLimit, "iscsi-ls", "-i", hostName("a"), "iscsi://"+d.portal(1))
	for node := 1; node <= 4; node++ {
		if strings.Contains(out, d.portal(node)) != (node%2 == 0) {
			t.Errorf("discovery is wrong about n%d:\n%s", node, out)
		}
	}
	if o := d.qemuInfo(1, "a", "web", 0); !strings.Contains(o.stdout, "16 MiB") {
		t.Errorf("QEMU is not redirected: %+v", o)
	}
	report := initiator.Task{CDB: [16]byte{0xa3, 0x0a, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0}, In: make([]byte, 256)}
	for range 3 { // two unit attentions come first
		stays.Do(context.Background(), &report)
	}
	// The length comes first, then 8 bytes for a group and 4 for its port.
	if got := []byte{report.In[3], report.In[4+11], report.In[16+11]}; !bytes.Equal(got, []byte{24, 2, 4}) {
		t.Errorf("REPORT TARGET PORT GROUPS: % x", report.In[:64])
	}
}

// TestTargetLosesItsPortals checks that a target whose portal group has been removed stays closed, and that
// the status reports it.
func TestTargetLosesItsPortals(t *testing.T) {
	testenv.Long(t)
	testenv.Need(t, testenv.Libiscsi)
	n, ctx := startNode(t, ""), context.Background()
	n.createDisk(t, "demo", 1<<20)
	if _, err := n.client().LimitTarget(ctx, sharedTarget, api.TargetLimits{PortalGroups: &[]uint16{2}}); err != nil {
		t.Fatal(err)
	}
	must(t, runLimit, "iscsi-inq", n.url("demo")) // by way of group 1
	n.edit(t, "group = 2", "group = 3")
	if err := n.client().Reload(ctx); err != nil {
		t.Fatal(err)
	}
	eventually(t, healLimit, "the status names the target", func() bool {
		return strings.Contains(fmt.Sprint(n.status(t).Problems), "no portal offers target")
	})
	if o := run(t, runLimit, "iscsi-inq", n.url("demo")); !strings.Contains(o.stderr, "Service unavailable") {
		t.Errorf("%+v", o)
	}
}
