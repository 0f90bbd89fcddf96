package integration

import (
	"bytes"
	"crypto/rand"
	"encoding/base64"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"petal/cluster/credential"
	"petal/tools/testenv"
)

// encryptionTools defines the functions that the steps of the tests use. The secrets stay in the guest's memory.
const encryptionTools = `
refused() { if petal "${@:2}" >/run/said 2>&1; then false; else grep "$1" /run/said || { cat /run/said; false; }; fi; }
await() { local last=$((SECONDS + 200)); until eval "$1" >/run/awaited 2>&1; do ((SECONDS < last)) || { cat /run/awaited; return 1; }; sleep 2; done; }
pattern() { head -c 4M < <(yes "$pattern" 2>/dev/null); }
intact() { await 'petal disk export data - | cmp - <(pattern)'; }
fill() {
	petal cluster set --time-scale 10 --wait # a busy machine may stall for longer than a lease lasts
	pattern | petal disk import - data --open --format raw
	echo "$chap" | petal target chap iqn.2026-11.petal:data --user host1 --secret-file -
}
make_sources() { # /run/stick stands for another device
	mkdir /run/stick
	(umask 077; head -c 64 /dev/urandom >/run/stick/key)
	printf '#!/bin/sh\nexec base64 /run/stick/key\n' >/root/program
	chmod 700 /root/program
}
lock() { umount /var/lib/petal/disk?; for m in /dev/mapper/petal-*; do cryptsetup close $m; done; }
forget() { systemctl stop petal petal-unlock; lock; rm /run/credstore/petal.node-key; } # as a reboot does
encrypted() { petal drive list --json | tr -d ' \n' | grep -o '"encrypted":true' | wc -l; }
tang=tang=http://127.0.0.1
export TPM2TOOLS_TCTI=swtpm:host=127.0.0.1,port=2321
`

// encryptedGuest is a machine with systemd and petal's package, and the secrets that a test gives to its node.
type encryptedGuest struct {
	*guest
	t                       *testing.T
	drives                  []string // image files
	pattern, chap, recovery string
}

func bootForEncryption(t *testing.T) *encryptedGuest {
	m := &encryptedGuest{t: t, pattern: "pattern-" + rand.Text(), chap: "chap-" + rand.Text()}
	m.guest, m.drives = bootMachine(t)
	m.step("install", `dpkg -i /root/petal.deb`)
	return m
}

// step runs a script that may use encryptionTools.
func (m *encryptedGuest) step(name, script string) {
	m.t.Helper()
	m.guest.step(m.t, name, fmt.Sprintf("pattern=%s chap=%s recovery=%s\n%s%s", m.pattern, m.chap, m.recovery, encryptionTools, script))
}

// exposes checks which secrets are on the raw drives. Each is given by its name and that of its drive.
func (m *encryptedGuest) exposes(want ...string) {
	m.t.Helper()
	m.must(m.t, "sync")
	secrets := nodeSecrets(m.t, m.guest)
	secrets["pattern"], secrets["CHAP secret"] = []byte(m.pattern), []byte(m.chap)
	var found []string
	for i, drive := range m.drives {
		for _, name := range searchImage(m.t, drive, secrets) {
			found = append(found, fmt.Sprintf("%s on ubd%c", name, 'a'+i))
		}
	}
	if !slices.Equal(found, want) {
		m.t.Fatalf("the raw drives have %q, want %q", found, want)
	}
}

// TestEncryption encrypts a node under real systemd with each source of keys, and searches its raw drives for secrets.
// The Tang server and the software TPM run inside the guest.
func TestEncryption(t *testing.T) {
	testenv.Long(t)
	m := bootForEncryption(t)
	m.step("a setup that cannot work changes nothing", `dpkg-query -W -f '${Recommends}' petal | grep cryptsetup
systemd-analyze verify --man=no petal-unlock.service
setup="setup --yes --name petal-1 --nodes 127.0.0.1 --hosts 127.0.0.1 --disk /dev/ubdb"
mv /usr/sbin/cryptsetup /root
refused 'apt install cryptsetup-bin' $setup --encrypt $tang
mv /root/cryptsetup /usr/sbin
refused 'not a source' $setup --encrypt ''
refused 'cannot protect' $setup --encrypt $tang:81
refused 'cannot protect' $setup --encrypt $tang#wrongthumbprint
petal $setup --encrypt $tang --dry-run | grep 'encrypt /dev/ubdb'
[ -z "$(wipefs /dev/ubdb)" ]
fails ls /etc/petal/node-key.json`)
	m.step("setup with Tang is interrupted and repeated", `mkdir /run/broken
ln -s /bin/false /run/broken/mkfs.xfs
setup="setup --yes --name petal-1 --nodes 127.0.0.1 --hosts 127.0.0.1 --disk /dev/ubdb --encrypt $tang"
PATH=/run/broken:$PATH refused 'recovery key of this node' $setup
grep 'mkfs.xfs.*exit status 1' /run/said
grep -E '^    [0-9a-f-]{71}$' /run/said >/run/recovery
petal $setup >/run/said 2>&1 || { cat /run/said; false; }
fails grep -f /run/recovery /run/said
cryptsetup luksDump /dev/ubdb | grep 'sector: 4096'
await '[ $(encrypted) = 1 ]'
fill`)
	m.recovery = m.must(t, "cat /run/recovery")
	m.step("the node restarts", "systemctl restart petal; intact")
	m.exposes()

	m.restart(m.t)
	m.step("the node returns after a reboot", `systemctl is-active petal
intact
journalctl -b -1 -o cat >/run/before
fails grep 'Failed unmounting' /run/before
printf '[Service]\nRestart=no\n' >/etc/systemd/system/petal.service.d/once.conf # systemd would otherwise keep trying
systemctl mask tangd.socket`)
	m.restart(m.t)
	m.step("the machine boots without the key, and the node returns with it", `fails systemctl is-active petal
systemctl status petal-unlock | grep 'key is not available from tang='
await 'systemctl is-failed petal'
await "journalctl -b -u petal | grep 'hint.*petal drive unlock'"
[ -z "$(ls -A /var/lib/petal/disk1)" ]
refused 'not available' brick unlock
rm /etc/systemd/system/petal.service.d/once.conf
systemctl unmask tangd.socket
systemctl start tangd.socket
intact`)
	m.step("a locked brick is missing, and not blank", `systemctl stop petal
lock
systemctl start petal
await 'grep brick-locked <(petal status --json)'
[ -z "$(ls -A /var/lib/petal/disk1)" ]
refused 'still holds the brick' brick erase /dev/ubdb --yes
node=$(main)
petal drive unlock
intact
[ $node = $(main) ]`)

	m.step("the source changes to a file, a program and a TPM", `make_sources
mkdir /run/tpm
systemd-run --unit swtpm swtpm socket --tpm2 --tpmstate dir=/run/tpm --flags not-need-init,startup-clear \
	--server type=tcp,bindaddr=127.0.0.1,port=2321 --ctrl type=tcp,bindaddr=127.0.0.1,port=2322
systemctl set-environment TPM2TOOLS_TCTI=$TPM2TOOLS_TCTI
systemctl stop tangd.socket
for source in file=/run/stick/key command=/root/program tpm; do
	petal setup --encrypt $source
	cryptsetup token export --token-id 0 /dev/ubdb | tr -d '\\' | grep -F "\"$source\"" >/dev/null
	forget
	systemctl start petal
	intact
done`)
	m.step("the recovery key replaces a TPM that has failed", `systemctl stop swtpm
forget
refused 'not available from tpm' brick unlock
refused 'not available from tpm' setup --encrypt file=/run/stick/key
printf %064d 0 | refused 'not the recovery key' brick unlock --recovery-key -
echo $recovery | petal drive unlock --recovery-key -
systemctl start petal
intact
forget
echo $recovery | petal setup --encrypt file=/run/stick/key --recovery-key -
intact`)
	m.step("a drive is replaced and erased", `petal drive replace /var/lib/petal/disk1 --drive /dev/ubdc --dry-run | grep 'encrypt /dev/ubdc'
[ -z "$(wipefs /dev/ubdc)" ]
petal drive replace /var/lib/petal/disk1 --drive /dev/ubdc
await '[ $(encrypted) = 1 ]'
refused 'in use' brick erase /dev/ubda --yes
refused 'still holds the brick' brick erase /dev/ubdc --yes
refused 'did not confirm' brick erase /dev/ubdb
petal drive erase /dev/ubdb --dry-run
echo $recovery | cryptsetup open --test-passphrase /dev/ubdb
petal drive erase /dev/ubdb --yes
echo $recovery | fails cryptsetup open --test-passphrase /dev/ubdb
cmp -n 16M /dev/ubdb /dev/zero
intact`)
	m.exposes()

	m.step("undo keeps the data, and a reinstalled machine finds its key on the drive", `petal setup --undo --dry-run
systemctl is-active petal
petal setup --undo
fails ls /dev/mapper/petal-* /run/credstore/*
rm -rf /var/lib/petal/* /etc/petal/*
refused 'does not have its key' setup --yes --hosts 127.0.0.1 --replace petal-1
petal setup --yes --portal 127.0.0.1 --replace petal-1 --encrypt file=/run/stick/key
intact
petal setup --undo --destroy-data petal-1
cmp -n 16M /dev/ubdc /dev/zero
fails ls /etc/petal/node-key.json`)
}

// TestEncryptionOfExistingNode converts a node that has data in clear, in the ways that docs/security.md describes.
func TestEncryptionOfExistingNode(t *testing.T) {
	testenv.Long(t)
	m := bootForEncryption(t)
	m.step("a node is set up without encryption", `make_sources
petal setup --yes --name petal-1 --listen 127.0.0.1 --portal 127.0.0.1 --drive /dev/ubdb
fill
systemctl restart petal
intact`)
	// This shows that the search can find the secrets.
	m.exposes("TLS key on ubda", "cluster key on ubda", "pattern on ubdb")
	m.step("the node is converted while it serves", `petal setup --encrypt file=/run/stick/key >/run/said 2>&1
grep 'NOT encrypted the data in /var/lib/petal/disk1' /run/said
petal disk create busy --open --size 16MiB
petal disk set busy --iops 100
petal cluster set --encrypted
await 'grep brick-not-encrypted <(petal status --json)'
petal cluster revoke --yes
node=$(main)
busy() { petal debug bench iscsi://127.0.0.1/iqn.2026-11.petal:busy/0 --quiet --state state "$@"; }
until [ -e /run/replaced ]; do busy --depth 2 --time 5s >/dev/null; done &
petal drive replace /var/lib/petal/disk1 --drive /dev/ubdc
touch /run/replaced
wait $!
petal disk set busy --iops none
busy --check
petal disk delete busy --force
[ $node = $(main) ]`)
	m.step("the old drive is erased and added again", `refused 'not encrypted' brick add --drive /dev/ubdb
petal drive erase /dev/ubdb --yes
petal drive add --drive /dev/ubdb --journal 256MiB
await '[ $(encrypted) = 2 ]'
intact`)
	m.exposes()

	m.step("a drive is drained, removed and erased", `petal drive drain petal-1 /var/lib/petal/disk1 --wait
refused 'still holds the brick' brick erase /dev/ubdb --yes
petal drive remove petal-1 /var/lib/petal/disk1
await 'petal drive erase /dev/ubdb --yes' # a slow node may still have the brick open
fails grep disk1 /etc/fstab
[ -z "$(wipefs /dev/ubdb)" ]`)
	m.step("the node leaves its cluster", `petal cluster set --encrypted=false
for i in 2 3; do
	other="--dir /root/n$i --name n$i --listen 127.0.0.$i:3259"
	petal cluster token | petal node join $other --token -
	systemd-run --unit n$i petal node serve $other --portal 127.0.0.$i:3260
done
await '[ $(petal node list --json | grep -c \"voter\") -ge 2 ]'
admin="--admin /root/n2/admin.sock"
await 'petal node drain petal-1 --wait'
await 'petal node remove petal-1 $admin'`)
	m.step("the node joins again with a new key", `admin="--admin /root/n2/admin.sock"
old=$(cat /run/credstore/petal.node-key)
petal setup --undo --destroy-data petal-1
await 'petal cluster token $admin >/run/token'
petal setup --yes --name petal-1 --listen 127.0.0.1 --portal 127.0.0.1 --token /run/token --drive /dev/ubdb --erase /dev/ubdb --encrypt command=/root/program
[ $old != $(cat /run/credstore/petal.node-key) ]
await '[ $(encrypted) = 1 ]'
intact`)
}

// nodeSecrets returns the keys of a guest's node in clear, by name.
func nodeSecrets(t *testing.T, m *guest) map[string][]byte {
	t.Helper()
	read := func(file string) []byte {
		content, err := base64.StdEncoding.DecodeString(m.must(t, "[ ! -e "+file+" ] || base64 "+file))
		if err != nil {
			t.Fatal(err)
		}
		return content
	}
	secrets := map[string][]byte{}
	var key *credential.Key
	if secret := read("/run/credstore/petal.node-key"); len(secret) > 0 {
		secrets["node key"] = secret
		key, _ = credential.New(secret) // without a key, Unwrap fails
	}
	seal, errSeal := key.Unwrap(read("/var/lib/petal/seal.key"))
	rest, errTLS := key.Unwrap(read("/var/lib/petal/tls/node.pem"))
	secrets["cluster key"] = seal
	for block := new(pem.Block); block != nil; block, rest = pem.Decode(rest) {
		if strings.HasSuffix(block.Type, "PRIVATE KEY") {
			secrets["TLS key"] = pem.EncodeToMemory(block)
		}
	}
	if err := errors.Join(errSeal, errTLS); err != nil || len(seal) == 0 || secrets["TLS key"] == nil {
		t.Fatalf("the node's keys cannot be read: %v", err)
	}
	return secrets
}

// searchImage returns the sorted names of the secrets that a sparse file contains.
func searchImage(t *testing.T, image string, secrets map[string][]byte) (names []string) {
	t.Helper()
	f, err := os.Open(image)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	const stride, overlap = 1 << 20, 4096
	buffer := make([]byte, stride+overlap)
	for at := int64(0); ; at += stride {
		if at, err = f.Seek(at, unix.SEEK_DATA); errors.Is(err, unix.ENXIO) {
			slices.Sort(names)
			return slices.Compact(names)
		} else if err != nil {
			t.Fatal(err)
		}
		n, err := f.ReadAt(buffer, at)
		if err != nil && err != io.EOF {
			t.Fatal(err)
		}
		for name, secret := range secrets {
			if bytes.Contains(buffer[:n], secret) {
				names = append(names, name)
			}
		}
	}
}
