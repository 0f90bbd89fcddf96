package integration

import (
	"fmt"
	"strings"
	"testing"
)

// kubeVolume is a kind of volume that a kubeApp uses.
type kubeVolume struct {
	name, class string
	mib         int    // the size of a new claim
	data        string // the file or device in the pod that holds the data
}

var (
	ext4Volume = kubeVolume{"ext4", "petal", 64, "/ext4/data"}
	xfsVolume  = kubeVolume{"xfs", "xfs-chap", 320, "/xfs/data"}
	rawVolume  = kubeVolume{"raw", "petal", 16, "/dev/volume"}
)

// kubeApp is a StatefulSet with one pod, and a claim for each of its volumes.
type kubeApp struct {
	k       *kubernetes
	name    string
	volumes []kubeVolume
	sums    string // the checksums of the data that the volumes must hold
}

func (a *kubeApp) pod() string { return "pod/" + a.name + "-0" }

func (a *kubeApp) claim(v kubeVolume) string { return a.name + "-" + v.name }

// claimYAML returns a claim. The argument more holds further fields of its specification.
func (a *kubeApp) claimYAML(v kubeVolume, more string) string {
	mode := "Filesystem"
	if v.name == rawVolume.name {
		mode = "Block"
	}
	return fmt.Sprintf(`{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: %s, labels: {app: %s}}, spec: {
  storageClassName: %s, volumeMode: %s, accessModes: [ReadWriteOnce], resources: {requests: {storage: %dMi}}, %s}}`,
		a.claim(v), a.name, v.class, mode, v.mib, more)
}

// start creates the application and waits for its pod. If restore is set, each claim is restored from the
// snapshot of the same name.
func (a *kubeApp) start(t testing.TB, restore bool) {
	t.Helper()
	var objects []string
	var volumes, mounts, devices string
	for _, v := range a.volumes {
		source := ""
		if restore {
			source = "dataSource: {apiGroup: snapshot.storage.k8s.io, kind: VolumeSnapshot, name: " + a.claim(v) + "}"
		}
		objects = append(objects, a.claimYAML(v, source))
		volumes += fmt.Sprintf("{name: %s, persistentVolumeClaim: {claimName: %s}},", v.name, a.claim(v))
		if v.name == rawVolume.name {
			devices += fmt.Sprintf("{name: %s, devicePath: %s},", v.name, v.data)
		} else {
			mounts += fmt.Sprintf("{name: %s, mountPath: /%[1]s},", v.name)
		}
	}
	a.k.create(t, append(objects, fmt.Sprintf(`{apiVersion: apps/v1, kind: StatefulSet, metadata: {name: %[1]s, labels: {app: %[1]s}}, spec: {
  selector: {matchLabels: {app: %[1]s}}, template: {metadata: {labels: {app: %[1]s}}, spec: {
    terminationGracePeriodSeconds: 1, automountServiceAccountToken: false, securityContext: {fsGroup: 2000}, volumes: [%s],
    containers: [{name: app, image: %q, volumeMounts: [%s], volumeDevices: [%s]}]}}}}`, a.name, volumes, kubeImage("busybox"), mounts, devices))...)
	a.k.wait(t, a.pod(), "condition=Ready")
}

// remove deletes the application with its claims and snapshots, and waits until its volumes are gone.
func (a *kubeApp) remove(t *testing.T) {
	t.Helper()
	a.k.kubectl(t, "delete", "statefulsets,pvc,volumesnapshots", "--selector=app="+a.name)
	a.k.await(t, "the volumes of "+a.name+" are deleted", func() bool {
		return !strings.Contains(a.k.kubectl(t, "get", "pv", "--output=jsonpath={.items[*].spec.claimRef.name}"), a.name+"-")
	})
}

// sh runs a script in the pod, and returns its output. Every command must succeed.
func (a *kubeApp) sh(t *testing.T, script string) string {
	t.Helper()
	return a.k.kubectl(t, "exec", a.pod(), "--", "/busybox", "sh", "-euo", "pipefail", "-c", script)
}

// forEach returns a script that runs a command for each volume, with its file or device in $data.
func (a *kubeApp) forEach(command string) (script string) {
	for _, v := range a.volumes {
		script += fmt.Sprintf("data=%s; %s\n", v.data, command)
	}
	return script
}

// writeRandom writes 2 MiB of random data durably to $data, and prints their checksum.
const writeRandom = `head -c 2097152 /dev/urandom >/source; dd if=/source of=$data bs=1M conv=notrunc,fsync status=none; echo $data $(md5sum </source)`

// write replaces the data in all volumes.
func (a *kubeApp) write(t *testing.T) {
	t.Helper()
	a.sums = a.sh(t, a.forEach(writeRandom))
}

// verify compares the data in all volumes, bypassing the machine's cache.
func (a *kubeApp) verify(t *testing.T) {
	t.Helper()
	got := a.sh(t, a.forEach(`sum=$(dd if=$data bs=1M count=2 iflag=direct status=none | md5sum); echo $data $sum`))
	if got != a.sums || strings.Count(got, "\n") != len(a.volumes)-1 {
		t.Fatalf("%s reads\n%s\ninstead of\n%s", a.pod(), got, a.sums)
	}
}

// disk returns the name of a volume's disk in petal.
func (a *kubeApp) disk(t *testing.T, v kubeVolume) string {
	t.Helper()
	volume := a.k.kubectl(t, "get", "pvc", a.claim(v), "--output=jsonpath={.spec.volumeName}")
	return a.k.kubectl(t, "get", "pv", volume, "--output=jsonpath={.spec.csi.volumeHandle}")
}
