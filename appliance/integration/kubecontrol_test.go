package integration

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"petal/tools/testenv"
)

// kubernetes is a Kubernetes cluster. Its control plane runs in the test's network namespace, and its machines
// are guests.
type kubernetes struct {
	root     string // the guests' root file system
	programs string // the directory that tools/test/kubelet.sh has filled
	dir      string // credentials and images, which the machines read
	logs     string // the logs of the control plane and the machines; go test -artifacts keeps them
}

// kubeAddress is the address of the API server. It is also the first address of the range for services, so pods
// reach the API server without kube-proxy.
const kubeAddress = "10.77.0.1"

// kubeLimit keeps a test from hanging while it waits for Kubernetes.
const kubeLimit = 10 * time.Minute

// startKubernetes starts a control plane that supports snapshots, or skips the test if its programs are missing.
func startKubernetes(t *testing.T) *kubernetes {
	t.Helper()
	k := &kubernetes{root: needGuests(t), programs: testenv.Need(t, testenv.Kubernetes), dir: t.TempDir(), logs: t.ArtifactDir()}
	if err := makeTap("kubernetes", net.ParseIP(kubeAddress)); err != nil {
		t.Fatal(err)
	}
	token := rand.Text()
	tokens, key := k.file(t, "tokens.csv", token+",admin,admin,system:masters\n"), k.file(t, "accounts.key", newSigningKey(t))
	config := "--kubeconfig=" + k.file(t, "kubeconfig", fmt.Sprintf(`{apiVersion: v1, kind: Config, current-context: test,
  contexts: [{name: test, context: {cluster: test, user: admin}}], users: [{name: admin, user: {token: %q}}],
  clusters: [{name: test, cluster: {server: "https://%s", certificate-authority: apiserver.crt}}]}`, token, kubeAddress))

	etcd := fmt.Sprint("http://127.0.0.1:", freePort(t))
	k.serve(t, "conda/bin/etcd", "--data-dir="+t.TempDir(), "--unsafe-no-fsync", "--listen-client-urls="+etcd, "--advertise-client-urls="+etcd,
		fmt.Sprint("--listen-peer-urls=http://127.0.0.1:", freePort(t)))
	k.serve(t, "conda/bin/kube-apiserver", "--etcd-servers="+etcd, "--cert-dir="+k.dir, "--token-auth-file="+tokens, "--authorization-mode=RBAC",
		"--bind-address="+kubeAddress, "--advertise-address="+kubeAddress, "--secure-port=443", "--service-cluster-ip-range="+kubeAddress+"/24",
		"--service-account-key-file="+key, "--service-account-signing-key-file="+key, "--service-account-issuer=https://"+kubeAddress,
		"--allow-privileged", "--kubelet-preferred-address-types=InternalIP")
	k.await(t, "the API server is ready", func() bool { return k.try(t, "get", "--raw=/readyz").status == 0 })
	k.kubectl(t, "create", "--filename="+filepath.Join(k.programs, "crds"))
	k.await(t, "snapshots are defined", func() bool { return k.try(t, "wait", "crd", "--all", "--for=condition=Established").status == 0 })
	k.serve(t, "conda/bin/kube-controller-manager", config, "--leader-elect=false", "--secure-port=0",
		"--service-account-private-key-file="+key, "--root-ca-file="+filepath.Join(k.dir, "apiserver.crt"))
	k.serve(t, "conda/bin/kube-scheduler", config, "--leader-elect=false", "--secure-port=0")
	k.serve(t, "sidecars/snapshot-controller", config, "--feature-gates=CSIVolumeGroupSnapshot=true")
	return k
}

// newSigningKey returns a key for the tokens of service accounts, in PEM format.
func newSigningKey(t *testing.T) string {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	der, err := x509.MarshalECPrivateKey(key)
	if err != nil {
		t.Fatal(err)
	}
	return string(pem.EncodeToMemory(&pem.Block{Type: "EC PRIVATE KEY", Bytes: der}))
}

// file writes a file in k.dir and returns its path.
func (k *kubernetes) file(t testing.TB, name, text string) string {
	t.Helper()
	path := filepath.Join(k.dir, name)
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// serve runs a program of the control plane until the test ends.
func (k *kubernetes) serve(t *testing.T, program string, args ...string) {
	t.Helper()
	log, err := os.Create(filepath.Join(k.logs, filepath.Base(program)+".log"))
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	cmd := command(t, filepath.Join(k.programs, program), args...)
	cmd.Stdout, cmd.Stderr = log, log
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		cmd.Process.Kill()
		if cmd.Wait(); cmd.ProcessState.Exited() {
			text, _ := os.ReadFile(log.Name())
			t.Errorf("%s has exited early:\n%s", program, ends(string(text)))
		}
	})
}

// expose returns an address at which pods reach a loopback address of the test. A pod has its own loopback
// interface.
func (k *kubernetes) expose(t *testing.T, address string) string {
	t.Helper()
	l, err := net.Listen("tcp", kubeAddress+":0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	go func() {
		for {
			client, err := l.Accept()
			if err != nil {
				return
			}
			go func() {
				defer client.Close()
				if server, err := net.Dial("tcp", address); err == nil {
					go func() { io.Copy(server, client); server.Close() }()
					io.Copy(client, server)
				}
			}()
		}
	}()
	return l.Addr().String()
}

// try runs kubectl as the administrator.
func (k *kubernetes) try(t testing.TB, args ...string) outcome {
	t.Helper()
	return run(t, kubeLimit, filepath.Join(k.programs, "conda/bin/kubectl"),
		append([]string{"--kubeconfig=" + filepath.Join(k.dir, "kubeconfig"), "--cache-dir=" + filepath.Join(k.dir, "cache")}, args...)...)
}

// kubectl is like try, for commands that must succeed. It returns their output.
func (k *kubernetes) kubectl(t testing.TB, args ...string) string {
	t.Helper()
	o := k.try(t, args...)
	if o.status != 0 {
		t.Fatalf("kubectl %v: status %d\n%s%s", args, o.status, o.stdout, o.stderr)
	}
	return strings.TrimSpace(o.stdout)
}

// helm runs Helm on the namespace petal.
func (k *kubernetes) helm(t *testing.T, args ...string) {
	t.Helper()
	must(t, kubeLimit, filepath.Join(k.programs, "conda/bin/helm"), append(args, "--namespace=petal", "--kubeconfig="+filepath.Join(k.dir, "kubeconfig"))...)
}

// create creates objects, each of which is given in YAML.
func (k *kubernetes) create(t testing.TB, objects ...string) {
	t.Helper()
	k.kubectl(t, "create", "--filename="+k.file(t, "objects.yaml", "---\n"+strings.Join(objects, "\n---\n")))
}

// wait waits until an object exists and meets a condition of kubectl wait.
func (k *kubernetes) wait(t testing.TB, object, condition string) {
	t.Helper()
	k.await(t, object+" has "+condition, func() bool { return k.try(t, "wait", object, "--for="+condition).status == 0 })
}

// await is like eventually, with fewer attempts, because each one starts a large program.
func (k *kubernetes) await(t testing.TB, what string, ok func() bool) {
	t.Helper()
	for deadline := time.Now().Add(kubeLimit); !ok(); time.Sleep(2 * time.Second) {
		if time.Now().After(deadline) {
			t.Fatalf("not within %v: %s", kubeLimit, what)
		}
	}
}

// chartLogs returns the logs of all containers that the chart has started.
func (k *kubernetes) chartLogs(t *testing.T) outcome {
	t.Helper()
	return k.try(t, "--namespace=petal", "logs", "--selector=app.kubernetes.io/name", "--all-containers", "--prefix", "--tail=-1", "--ignore-errors")
}

// explainFailure logs the state of the cluster if the test has failed.
func (k *kubernetes) explainFailure(t *testing.T) {
	if t.Failed() {
		t.Log(k.try(t, "get", "nodes,pods,pvc,volumeattachments,volumesnapshots", "--all-namespaces", "--output=wide").stdout)
		t.Log(k.try(t, "events", "--all-namespaces", "--types=Warning").stdout)
		t.Log(k.chartLogs(t).stdout)
	}
}
