package integration

import (
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"petal/tools/testenv"
)

// sidecarPrograms maps the names of the sidecars in the chart's values to their programs.
var sidecarPrograms = map[string]string{"provisioner": "csi-provisioner", "attacher": "csi-attacher", "resizer": "csi-resizer",
	"snapshotter": "csi-snapshotter", "registrar": "csi-node-driver-registrar"}

func kubeImage(name string) string { return "localhost/" + name + ":test" } // the kubelet would pull the tag "latest"

// buildImages builds the images of the driver and the sidecars, and the image "busybox", which only waits.
// The driver's image has the packages that its Containerfile names, without the rest of the base image.
func (k *kubernetes) buildImages(t *testing.T) {
	t.Helper()
	testenv.Need(t, testenv.CSIModules)
	must(t, csiLimit, "go", "-C", "../csi", "build", "-trimpath", "-ldflags=-s -w", "-o", k.dir, "./cmd/petal-csi")
	k.buildImage(t, "driver", `["/petal-csi"]`, "-C", filepath.Join(k.programs, "driver"), ".", "-C", k.dir, "petal-csi")
	k.buildImage(t, "busybox", `["/busybox", "sleep", "inf"]`, "-C", filepath.Join(k.root, "usr/bin"), "busybox")
	for name, program := range sidecarPrograms {
		k.buildImage(t, name, `["/`+program+`"]`, "-C", filepath.Join(k.programs, "sidecars"), program)
	}
}

// buildImage writes NAME.tar in the format of docker save. The files of the image are given as arguments of tar.
func (k *kubernetes) buildImage(t *testing.T, name, entrypoint string, files ...string) {
	t.Helper()
	must(t, runLimit, "tar", append([]string{"-cf", filepath.Join(k.dir, "layer.tar")}, files...)...)
	layer, err := os.ReadFile(filepath.Join(k.dir, "layer.tar"))
	if err != nil {
		t.Fatal(err)
	}
	k.file(t, "config.json", fmt.Sprintf(`{"os": "linux", "architecture": "amd64", "rootfs": {"type": "layers", "diff_ids": ["sha256:%x"]},
		"config": {"Entrypoint": %s, "Env": ["PATH=/usr/sbin:/usr/bin"]}}`, sha256.Sum256(layer), entrypoint))
	k.file(t, "manifest.json", fmt.Sprintf(`[{"Config": "config.json", "Layers": ["layer.tar"], "RepoTags": [%q]}]`, kubeImage(name)))
	must(t, runLimit, "tar", "-cf", filepath.Join(k.dir, name+".tar"), "-C", k.dir, "manifest.json", "config.json", "layer.tar")
}

// kubeMachineSetup is the script that turns a guest into a machine of Kubernetes.
const kubeMachineSetup = `
mkdir -p /run/{programs,shared,logs} /var/lib/{kubelet,containerd} /etc/{containerd,cni/net.d}
modprobe -a overlay veth loop &&
	mount -t hostfs -o ro,$programs none /run/programs &&
	mount -t hostfs -o ro,$shared none /run/shared &&
	mount -t hostfs -o $logs none /run/logs &&
	mount -t overlay -o lowerdir=/usr:/run/programs/runtime/usr none /usr &&
	mount -t cgroup2 none /sys/fs/cgroup || return
for disk in ubdb:kubelet ubdc:containerd; do
	mkfs.ext4 -q -O ^has_journal /dev/${disk%:*} && mount -o nobarrier,noinit_itable /dev/${disk%:*} /var/lib/${disk#*:} || return
done
mount --make-rshared /
busybox hostname $machine
touch /etc/hosts /etc/resolv.conf
ip link set lo up; ip addr del 127.0.0.1/8 dev lo # for kubectl exec, the kubelet connects to the guest's own address

# The kubelet needs a machine ID, and a clock rate, which this kernel does not report.
tr -d - </proc/sys/kernel/random/uuid >/etc/machine-id
printf 'processor\t: 0\nphysical id\t: 0\ncore id\t\t: 0\ncpu MHz\t\t: 2000.000\n\n' >/run/cpuinfo
mount --bind /run/cpuinfo /proc/cpuinfo

# Pods get addresses in the upper half of the guest's subnet, so the test needs no route to them.
echo 1 >/proc/sys/net/ipv4/ip_forward
echo 1 >/proc/sys/net/ipv4/conf/eth0/proxy_arp
cat >/etc/cni/net.d/pods.conflist <<END
{"cniVersion": "1.0.0", "name": "pods", "plugins": [{"type": "ptp",
	"ipam": {"type": "host-local", "subnet": "${address%.*}.128/25", "routes": [{"dst": "0.0.0.0/0"}]}}]}
END

cat >/etc/containerd/config.toml <<END
version = 2
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "$sandbox"
stream_server_address = "$address"
cni.bin_dir = "/usr/lib/cni"
END
containerd >/run/logs/$machine-containerd.log 2>&1 &
await test -S /run/containerd/containerd.sock
for image in $images; do ctr -n k8s.io images import /run/shared/$image.tar || return; done

# This kernel has no cpuset controller, so the kubelet cannot manage the cgroups of pods.
cat >/etc/kubelet.yaml <<END
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
authentication: {anonymous: {enabled: true}, webhook: {enabled: false}}
authorization: {mode: AlwaysAllow}
cgroupDriver: cgroupfs
cgroupsPerQOS: false
enforceNodeAllocatable: []
evictionHard: {memory.available: 10Mi}
healthzPort: 0
imageGCHighThresholdPercent: 100
localStorageCapacityIsolation: false
makeIPTablesUtilChains: false
resolvConf: ""
runtimeRequestTimeout: 10m
volumePluginDir: /run/volume-plugins
END
/run/programs/conda/bin/kubelet --config /etc/kubelet.yaml --kubeconfig /run/shared/kubeconfig --node-ip $address \
	--housekeeping-interval 60s --v 2 >/run/logs/$machine-kubelet.log 2>&1 &
`

// startMachine boots the machine "machineNUMBER" with the given images, and waits until it is ready for pods.
func (k *kubernetes) startMachine(t *testing.T, number int, images ...string) *guest {
	t.Helper()
	name, args := fmt.Sprint("machine", number), []string{"mem=1536M"}
	for _, disk := range []string{"ubdb", "ubdc"} {
		path := k.file(t, name+disk, "")
		if err := os.Truncate(path, 2<<30); err != nil {
			t.Fatal(err)
		}
		args = append(args, disk+"="+path)
	}
	g := startGuest(t, k.root, number, args...)
	g.startMultipath(t)
	g.must(t, fmt.Sprintf("machine=%s programs=%q shared=%q logs=%q sandbox=%s images=%q\n%s",
		name, k.programs, k.dir, k.logs, kubeImage("busybox"), strings.Join(images, " "), kubeMachineSetup))
	k.wait(t, "node/"+name, "condition=Ready")
	return g
}
