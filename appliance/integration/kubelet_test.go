package integration

import (
	"errors"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"petal/tools/testenv"
)

// kubeletTest is a Kubernetes cluster with one machine, in which the chart is installed for three petal nodes.
type kubeletTest struct {
	*kubernetes
	cluster *demo
	machine *guest   // machine1, which also runs the controller
	app     *kubeApp // runs on machine1 during all steps, with a volume of each kind
}

// TestKubelet installs the chart with Helm, and uses petal's volumes from pods under a real kubelet, with the
// real sidecars. Each step can run by itself, as in -run TestKubelet/Growth.
func TestKubelet(t *testing.T) {
	testenv.Long(t)
	checkSidecarVersions(t)
	k := kubeletTest{kubernetes: startKubernetes(t)}
	k.buildImages(t)
	k.cluster = startDemo(t, t.TempDir(), "--nodes", "3", "--size", "16MiB", "--scale", "5")
	k.machine = k.startMachine(t, 1, "busybox", "driver", "registrar", "provisioner", "attacher", "resizer", "snapshotter")
	defer k.explainFailure(t)
	k.install(t)
	k.app = &kubeApp{k: k.kubernetes, name: "app", volumes: []kubeVolume{ext4Volume, xfsVolume, rawVolume}}
	k.app.start(t, false)
	k.app.write(t)

	t.Run("Volumes", k.volumes)
	t.Run("Snapshots", k.snapshots)
	t.Run("GroupSnapshot", k.groupSnapshot)
	t.Run("Growth", k.growth)
	t.Run("DriverRestart", k.driverRestart)
	t.Run("DeadMachine", k.deadMachine)
	t.Run("ShortOutage", k.shortOutage)
	t.Run("LongOutage", k.longOutage)
	if !t.Failed() {
		t.Run("Removal", k.removal)
	}
}

// checkSidecarVersions checks that the test builds the releases that the chart names. The registrar is built from
// a commit, because its releases are not Go modules.
func checkSidecarVersions(t *testing.T) {
	values, err := os.ReadFile("../../packaging/kubernetes/chart/values.yaml")
	modules, err2 := os.ReadFile("../../packaging/kubernetes/sidecars/go.mod")
	if err := errors.Join(err, err2); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"provisioner", "attacher", "resizer", "snapshotter"} {
		built := regexp.MustCompile(`/external-` + name + `/v\d+ (v\S+)`).FindSubmatch(modules)
		if built == nil || !strings.Contains(string(values), fmt.Sprintf("/csi-%s:%s\n", name, built[1])) {
			t.Fatalf("the chart's values.yaml and sidecars/go.mod name different versions of the %s", name)
		}
	}
}

// install follows the steps in docs/kubernetes.md, and adds a storage class for XFS with CHAP.
func (k kubeletTest) install(t *testing.T) {
	token := k.file(t, "token", k.cluster.well("access", "create", "kubernetes", "--role", "operator", "--prefix", "k8s-"))
	k.kubectl(t, "create", "namespace", "petal")
	k.kubectl(t, "label", "namespace", "petal", "pod-security.kubernetes.io/enforce=privileged")
	k.kubectl(t, "--namespace=petal", "create", "secret", "generic", "petal-token", "--from-file", token)
	k.kubectl(t, "--namespace=petal", "create", "secret", "generic", "petal-chap", "--from-literal=user=kubernetes", "--from-literal=secret=sixteen+letters/")

	var nodes []string
	for node := 1; node <= 3; node++ {
		nodes = append(nodes, k.expose(t, k.cluster.dashboard(node)))
	}
	// Each container and each path costs a guest seconds, hence one replica and two paths.
	settings := fmt.Sprintf("image=%s,nodes={%s},snapshots=true,replicas=1,storageClass.parameters.paths=2", kubeImage("driver"), strings.Join(nodes, ","))
	for name := range sidecarPrograms {
		settings += fmt.Sprintf(",sidecars.%s=%s", name, kubeImage(name))
	}
	k.helm(t, "install", "petal-csi", "../../packaging/kubernetes/chart", "--set", settings)
	k.create(t, `{apiVersion: storage.k8s.io/v1, kind: StorageClass, metadata: {name: xfs-chap}, provisioner: csi.petal,
  allowVolumeExpansion: true, mountOptions: [discard], parameters: {paths: "2", csi.storage.k8s.io/fstype: xfs,
  csi.storage.k8s.io/controller-publish-secret-name: petal-chap, csi.storage.k8s.io/controller-publish-secret-namespace: petal,
  csi.storage.k8s.io/node-stage-secret-name: petal-chap, csi.storage.k8s.io/node-stage-secret-namespace: petal}}`)
	k.kubectl(t, "--namespace=petal", "rollout", "status", "deployment/petal-csi-controller")
	k.wait(t, "csinode/machine1", "jsonpath={.spec.drivers[0].name}=csi.petal")
}

// volumes checks that the volumes are what their classes and the pod have asked for.
func (k kubeletTest) volumes(t *testing.T) {
	k.app.verify(t)
	got := k.app.sh(t, `cat /proc/mounts; stat -c '%n has the group %g' /ext4 /xfs; echo size $(blockdev --getsize64 /dev/volume)`)
	got += "\n" + k.machine.must(t, `echo sessions $(ls /sys/class/iscsi_session | wc -l), \
		with CHAP $(cat /sys/class/iscsi_session/*/username | grep -c kubernetes) and $(cat /sys/class/iscsi_session/*/username | grep -c csi.petal)`)
	for _, want := range []string{`/dev/\S+ /ext4 ext4 rw,.*`, `/dev/\S+ /xfs xfs rw,.*discard.*`, "/ext4 has the group 2000", "/xfs has the group 2000",
		fmt.Sprint("size ", rawVolume.mib<<20), "sessions 6, with CHAP 2 and 4"} {
		if !regexp.MustCompile("(?m)^" + want + "$").MatchString(got) {
			t.Errorf("no line matches %q:\n%s", want, got)
		}
	}
}

// snapshots restores snapshots of mounted volumes on the machine that still uses the originals.
func (k kubeletTest) snapshots(t *testing.T) {
	restored := *k.app
	restored.name = "restored"
	for _, v := range k.app.volumes {
		k.create(t, fmt.Sprintf(`{apiVersion: snapshot.storage.k8s.io/v1, kind: VolumeSnapshot, metadata: {name: %s, labels: {app: restored}},
  spec: {volumeSnapshotClassName: petal, source: {persistentVolumeClaimName: %s}}}`, restored.claim(v), k.app.claim(v)))
		k.wait(t, "volumesnapshot/"+restored.claim(v), "jsonpath={.status.readyToUse}=true")
	}
	k.app.write(t)
	restored.start(t, true)
	restored.verify(t)
	restored.write(t)
	restored.verify(t)
	k.app.verify(t)
	restored.remove(t)
}

// groupSnapshot checks that the chart's snapshotter takes group snapshots.
func (k kubeletTest) groupSnapshot(t *testing.T) {
	k.create(t, `{apiVersion: groupsnapshot.storage.k8s.io/v1, kind: VolumeGroupSnapshotClass, metadata: {name: petal},
  driver: csi.petal, deletionPolicy: Delete}`,
		`{apiVersion: groupsnapshot.storage.k8s.io/v1, kind: VolumeGroupSnapshot, metadata: {name: all},
  spec: {volumeGroupSnapshotClassName: petal, source: {selector: {matchLabels: {app: app}}}}}`)
	k.wait(t, "volumegroupsnapshot/all", "jsonpath={.status.readyToUse}=true")
	k.await(t, "each volume has a snapshot", func() bool {
		return k.kubectl(t, "get", "volumesnapshots", "--selector=!app", "--output=jsonpath={.items[*].status.readyToUse}") == "true true true"
	})
	k.kubectl(t, "delete", "volumegroupsnapshot/all")
}

// growth doubles the volumes of a running pod.
func (k kubeletTest) growth(t *testing.T) {
	for _, v := range k.app.volumes {
		k.kubectl(t, "patch", "pvc", k.app.claim(v), "--patch", fmt.Sprintf(`{"spec": {"resources": {"requests": {"storage": "%dMi"}}}}`, 2*v.mib))
	}
	for _, v := range k.app.volumes {
		k.wait(t, "pvc/"+k.app.claim(v), fmt.Sprintf("jsonpath={.status.capacity.storage}=%dMi", 2*v.mib))
	}
	sizes := strings.Fields(k.app.sh(t, `for dir in /ext4 /xfs; do echo $(($(stat -f -c '%b * %S' $dir))); done; blockdev --getsize64 /dev/volume`))
	for i, v := range k.app.volumes {
		if size, _ := strconv.Atoi(sizes[i]); size < v.mib<<20*3/2 { // a file system keeps a part for itself
			t.Errorf("the pod sees %s bytes of volume %s, which has grown to %d MiB", sizes[i], v.name, 2*v.mib)
		}
	}
	k.app.sh(t, fmt.Sprintf(`dd if=/source of=/dev/volume bs=1M seek=%d conv=fsync
		dd if=/dev/volume bs=1M skip=%[1]d count=2 iflag=direct | cmp - /source`, 2*rawVolume.mib-2))
	k.app.verify(t)
}

// driverRestart replaces the node service, as an upgrade of the chart does. The volumes must stay usable, and
// later steps need the new pod to detach them.
func (k kubeletTest) driverRestart(t *testing.T) {
	k.kubectl(t, "--namespace=petal", "rollout", "restart", "daemonset/petal-csi-node")
	k.kubectl(t, "--namespace=petal", "rollout", "status", "daemonset/petal-csi-node")
	k.app.verify(t)
	k.app.write(t)
	k.app.verify(t)
}

// deadMachine cuts the power of a second machine, and follows docs/kubernetes.md to move its pod to the first.
func (k kubeletTest) deadMachine(t *testing.T) {
	second := k.startMachine(t, 2, "busybox", "driver", "registrar")
	k.wait(t, "csinode/machine2", "jsonpath={.spec.drivers[0].name}=csi.petal")
	mover := &kubeApp{k: k.kubernetes, name: "mover", volumes: []kubeVolume{ext4Volume, rawVolume}}
	k.kubectl(t, "cordon", "machine1")
	mover.start(t, false)
	k.kubectl(t, "uncordon", "machine1")
	mover.write(t)
	k.admitsOnly(t, mover, "machine2")

	second.kill()
	k.wait(t, "node/machine2", "condition=Ready=Unknown")
	k.kubectl(t, "taint", "node", "machine2", "node.kubernetes.io/out-of-service=nodeshutdown:NoExecute")
	k.await(t, "the pod runs on machine1", func() bool {
		return k.try(t, "get", mover.pod(), "--output=jsonpath={.spec.nodeName} {.status.phase}").stdout == "machine1 Running"
	})
	k.admitsOnly(t, mover, "machine1")
	mover.verify(t)
	mover.write(t)
	mover.verify(t)
	mover.remove(t)
	k.kubectl(t, "delete", "node", "machine2")
}

// admitsOnly checks that petal lets one machine, and no other, use the volumes of an application.
func (k kubeletTest) admitsOnly(t *testing.T, a *kubeApp, machine string) {
	t.Helper()
	initiator := "iqn.2026-11.petal.csi:" + k.try(t, "get", "csinode/"+machine, "--output=jsonpath={.spec.drivers[0].nodeID}").stdout
	petal := k.cluster.client()
	if err := petal.Sync(t.Context()); err != nil {
		t.Fatal(err)
	}
	for _, v := range a.volumes {
		disk, err := petal.Disk(t.Context(), a.disk(t, v))
		if err != nil || len(disk.Exports) != 1 {
			t.Fatalf("the disk of %s has the exports %v (%v)", a.claim(v), disk.Exports, err)
		}
		target, err := petal.Target(t.Context(), disk.Exports[0].Target)
		if want := []string{initiator, "k8s-nobody"}; err != nil || !slices.Equal(slices.Sorted(slices.Values(target.Initiators)), want) {
			t.Errorf("the target of %s admits %v instead of %v (%v)", a.claim(v), target.Initiators, want, err)
		}
	}
}

// petalNodes kills or starts all petal nodes.
func (k kubeletTest) petalNodes(t *testing.T, what string) {
	t.Helper()
	must(t, runLimit, binary, "demo", what, "--dir", k.cluster.dir, "1", "2", "3")
}

// shortOutage kills all petal nodes, and restarts them while multipath still queues I/O. The pod must see no error.
func (k kubeletTest) shortOutage(t *testing.T) {
	k.petalNodes(t, "kill")
	k.app.sh(t, "(exec >/sums 2>&1; trap 'touch /written' EXIT\n"+k.app.forEach(writeRandom)+") &")
	k.machine.must(t, `no_path() { ! multipathd show paths raw format %t | grep -q active; }; await no_path`)
	k.app.sh(t, "test ! -e /written")
	k.petalNodes(t, "start")
	k.app.sums = k.app.sh(t, "until test -e /written; do sleep 1; done; cat /sums")
	k.app.verify(t)
}

// longOutage keeps all petal nodes down until the pod's I/O fails, and then follows docs/kubernetes.md.
func (k kubeletTest) longOutage(t *testing.T) {
	k.petalNodes(t, "kill")
	if succeeded := k.app.sh(t, `
		for file in /ext4/lost /xfs/lost; do dd if=/dev/null of=$file conv=fsync && echo $file & done
		dd if=/source of=/dev/volume bs=1M seek=8 oflag=direct && echo /dev/volume &
		wait`); succeeded != "" {
		t.Errorf("without petal, the pod has written to %s", succeeded)
	}
	late := &kubeApp{k: k.kubernetes, name: "late"}
	k.create(t, late.claimYAML(rawVolume, ""))
	k.await(t, "the events of a new claim report the outage", func() bool {
		return strings.Contains(k.kubectl(t, "events", "--for=persistentvolumeclaim/"+late.claim(rawVolume)), "no petal node is available")
	})

	k.petalNodes(t, "start")
	k.app.sh(t, `until dd if=/dev/volume of=/dev/null bs=4k count=1 iflag=direct; do sleep 1; done`) // a raw volume recovers by itself
	k.app.sh(t, `for dir in /ext4 /xfs; do if touch $dir/probe; then echo $dir has not failed; exit 1; fi; done`)
	k.kubectl(t, "delete", k.app.pod())
	k.wait(t, k.app.pod(), "condition=Ready")
	k.app.verify(t)
	k.app.write(t)
	k.app.verify(t)
	k.wait(t, "pvc/"+late.claim(rawVolume), "jsonpath={.status.phase}=Bound")
	late.remove(t)
}

// removal deletes the last claims, and checks that nothing is left on the machine or in petal. It also checks
// that the chart has granted the sidecars all the rights that they tried to use.
func (k kubeletTest) removal(t *testing.T) {
	k.app.remove(t)
	k.await(t, "Kubernetes has deleted all volumes and snapshots", func() bool {
		return k.kubectl(t, "get", "pv,volumeattachments,volumesnapshotcontents,volumegroupsnapshotcontents", "--output=name") == ""
	})
	if _, left := k.machine.run(t, `
		shopt -s nullglob
		echo /sys/class/iscsi_session/* /sys/block/{sd,dm-}* /{etc,var/lib}/iscsi/nodes/* /var/lib/kubelet/plugins/csi.petal/volumes/*
		shopt -u nullglob
		losetup --all; grep -e kubernetes.io/csi -e kubernetes.io~csi /proc/mounts; grep ^/ /etc/multipath/wwids`); left != "" {
		t.Errorf("left on the machine: %s", left)
	}
	petal := k.cluster.client()
	if err := petal.Sync(t.Context()); err != nil {
		t.Fatal(err)
	}
	if st, err := petal.Status(t.Context()); err != nil || st.Disks != 1 || st.Targets != 1 || st.Snapshots != 0 {
		t.Errorf("%d disks, %d targets and %d snapshots, where the demo has one disk with its target (%v)", st.Disks, st.Targets, st.Snapshots, err)
	}
	logs := k.chartLogs(t)
	if refused := regexp.MustCompile(".*is forbidden.*").FindString(logs.stdout); refused != "" || !strings.Contains(logs.stdout, "/attacher]") {
		t.Errorf("the sidecars lack a right, or their logs are missing: %s%s", refused, logs.stderr)
	}
	k.helm(t, "uninstall", "petal-csi")
}
