package host

import (
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"petal/cluster/atomicfile"
)

// open-iscsi keeps a node record for each portal of a target, in TARGET/ADDRESS,PORT or in
// TARGET/ADDRESS,PORT,TAG/INTERFACE. This package lets iscsiadm create one record, and then edits and copies the
// file. iscsiadm would need a process for each portal, and accepts a secret only on its command line, where every
// user can read it.

// recordRoots are the places in which the distributions keep node records.
var recordRoots = []string{"/etc/iscsi/nodes", "/var/lib/iscsi/nodes"}

// Account is a CHAP account. The fields for mutual CHAP are optional.
type Account struct{ User, Secret, MutualUser, MutualSecret string }

// NoCHAP is the account for a target that is known to need none. Unlike the zero Account, it keeps new records from
// inheriting the account in iscsid.conf, whose mutual CHAP would make the login fail.
var NoCHAP = Account{User: "\t"}

// record holds the lines "KEY = VALUE" of a node record or of iscsid.conf.
type record struct {
	file  string
	lines []string
}

func parseRecord(file, text string) record {
	return record{file, slices.DeleteFunc(strings.Split(text, "\n"), func(line string) bool { return line == "" || line[0] == '#' })}
}

func (r record) get(key string) string {
	for _, line := range slices.Backward(r.lines) {
		if k, value, _ := strings.Cut(line, "="); strings.TrimSpace(k) == key {
			return strings.TrimSpace(value)
		}
	}
	return ""
}

// set replaces values, which are given in pairs with their keys. An empty value removes the key.
func (r *record) set(pairs ...string) {
	for pair := range slices.Chunk(pairs, 2) {
		r.lines = slices.DeleteFunc(slices.Clone(r.lines), func(line string) bool {
			key, _, _ := strings.Cut(line, "=")
			return strings.TrimSpace(key) == pair[0]
		})
		if pair[1] != "" {
			r.lines = append(r.lines, pair[0]+" = "+pair[1])
		}
	}
}

func (r record) portal() string {
	return portalAt(r.get("node.conn[0].address"), r.get("node.conn[0].port"))
}

const auth = "node.session.auth."

func (r record) account() Account {
	if r.get(auth+"authmethod") != "CHAP" {
		return Account{}
	}
	return Account{r.get(auth + "username"), r.get(auth + "password"), r.get(auth + "username_in"), r.get(auth + "password_in")}
}

func (r *record) setAccount(a Account) {
	method := "CHAP"
	if a == (Account{}) {
		method = "None"
	}
	r.set(auth+"authmethod", method, auth+"username", a.User, auth+"password", a.Secret, auth+"username_in", a.MutualUser, auth+"password_in", a.MutualSecret)
}

// keepReconnecting undoes the settings of iscsid.conf with which a session would not notice a dead node, or would stop
// waiting for it. It reports whether it has changed the record.
func (r *record) keepReconnecting() (changed bool) {
	for _, key := range []string{"node.conn[0].timeo.noop_out_interval", "node.conn[0].timeo.noop_out_timeout"} {
		if r.get(key) == "0" {
			r.set(key, "5")
			changed = true
		}
	}
	if attempts := r.get("node.session.reopen_max"); attempts != "" && attempts != "0" {
		r.set("node.session.reopen_max", "0")
		changed = true
	}
	return changed
}

// readRecords returns the regular files that match a pattern below the machine's root.
func (h Host) readRecords(pattern string) (found []record) {
	for _, file := range glob(h.Root + pattern) {
		if text, err := os.ReadFile(file); err == nil {
			found = append(found, parseRecord(file, string(text)))
		}
	}
	return found
}

// records returns the records of the targets whose names match a pattern.
func (h Host) records(target string) (found []record) {
	for _, root := range recordRoots {
		found = slices.Concat(found, h.readRecords(root+"/"+target+"/*"), h.readRecords(root+"/"+target+"/*/*"))
	}
	return found
}

// HasRecords reports whether open-iscsi has node records for the disk's target.
func (h Host) HasRecords(d Disk) bool { return d.Target != "" && len(h.records(d.Target)) > 0 }

// HasSecret reports whether a node record of the disk's target contains a CHAP secret.
func (h Host) HasSecret(d Disk) bool {
	return d.Target != "" && slices.ContainsFunc(h.records(d.Target), func(r record) bool { return r.account().Secret != "" })
}

// StoredAccount looks for the account of a user in the records of the disk's target, then in those of other
// targets, and then in iscsid.conf.
func (h Host) StoredAccount(d Disk, user string) (a Account, found bool) {
	for _, r := range slices.Concat(h.records(d.Target), h.records("*"), h.readRecords("/etc/iscsi/iscsid.conf")) {
		if a := r.account(); a.User == user && a.Secret != "" {
			return a, true
		}
	}
	return Account{}, false
}

// writeRecords makes sure that each of the portals has a record, and stores the account in all records of the
// target. It returns their number.
//
// New records do not log in at boot, and do not retry a login to an unresponsive portal. They name d.Initiator, if
// that is set. If the parameter all is true, the existing records get these settings too.
func (h Host) writeRecords(d Disk, portals []string, account Account, all bool) (int, error) {
	if strings.ContainsAny(account.User+account.Secret+account.MutualUser+account.MutualSecret, "\r\n\x00") {
		return 0, errors.New("the CHAP account contains a line break")
	}
	old, inherit := h.records(d.Target), account != NoCHAP
	if !inherit {
		account = Account{}
	}
	for _, r := range old {
		if account == (Account{}) {
			account = r.account()
		}
	}
	fresh, err := h.newRecords(d, slices.DeleteFunc(slices.Clone(portals), func(p string) bool {
		return slices.ContainsFunc(old, func(r record) bool { return r.portal() == p })
	}))
	if err != nil {
		return 0, err
	}
	scan := "auto"
	if d.LUN != nil {
		scan = "manual"
	}
	for i, r := range slices.Concat(fresh, old) {
		if i < len(fresh) || all {
			r.set("node.startup", "manual", "node.conn[0].startup", "manual", "node.session.initial_login_retry_max", "1",
				"node.session.nr_sessions", "1", "node.session.scan", scan)
			if d.Initiator != "" {
				r.set("iface.initiatorname", d.Initiator)
			}
		} else if r.account() == account && !r.keepReconnecting() {
			continue
		}
		r.keepReconnecting()
		if account != (Account{}) || !inherit && i < len(fresh) {
			r.setAccount(account)
		}
		if err := h.writeRecord(d, r); err != nil {
			return 0, err
		}
	}
	return len(fresh) + len(old), nil
}

// newRecords returns records for the portals with the settings of iscsid.conf. Only the first is written yet.
func (h Host) newRecords(d Disk, portals []string) (fresh []record, _ error) {
	if len(portals) == 0 {
		return nil, nil
	}
	if err := h.iscsiadm(d, "-p", portals[0], "-o", "new"); except(err, sessionExists) != nil {
		return nil, err
	}
	all := h.records(d.Target)
	at := slices.IndexFunc(all, func(r record) bool { return r.portal() == portals[0] })
	if at < 0 {
		return nil, fmt.Errorf("iscsiadm has not put the record of %s into %s", d.Target, strings.Join(recordRoots, " or "))
	}
	first := all[at]
	dir, _, _ := strings.Cut(first.file, "/"+d.Target+"/")
	for _, portal := range portals[1:] {
		address, port, _ := net.SplitHostPort(portal)
		r := record{filepath.Join(dir, d.Target, address+","+port), first.lines}
		r.set("node.conn[0].address", address, "node.conn[0].port", port)
		fresh = append(fresh, r)
	}
	return append(fresh, first), nil
}

// draft returns the file in which a record of the disk is prepared. It lies outside the directory root, all of
// whose files iscsiadm reads.
func (d Disk) draft(root string) string { return root + "." + d.WWID }

// writeRecord replaces a record atomically. A record with a secret is durable on return, because the secret is
// stored nowhere else.
func (h Host) writeRecord(d Disk, r record) error {
	root, _, _ := strings.Cut(r.file, "/"+d.Target+"/")
	o := atomicfile.Options{Perm: 0o600, Temp: d.draft(root), NoSync: r.account() == Account{}}
	if err := atomicfile.Write(r.file, []byte(strings.Join(r.lines, "\n")+"\n"), o); err != nil || o.NoSync {
		return err
	}
	// iscsiadm may just have created the directories from root down, and does not sync their names.
	for dir := filepath.Dir(r.file); len(dir) >= len(root); dir = filepath.Dir(dir) {
		if err := atomicfile.SyncDir(filepath.Dir(dir)); err != nil {
			return err
		}
	}
	return nil
}

// deleteRecords removes the records of the disk's target.
func (h Host) deleteRecords(d Disk) error {
	discovered := func(r record) bool { return r.get("node.discovery_type") == "send_targets" }
	if slices.ContainsFunc(h.records(d.Target), discovered) { // the record of the discovery has links to them
		if err := except(h.iscsiadm(d, "-o", "delete"), nothingFound); err != nil {
			return err
		}
	}
	for _, root := range recordRoots {
		if err := remove(d.draft(h.Root + root)); err != nil {
			return err
		}
		if err := os.RemoveAll(filepath.Join(h.Root, root, d.Target)); err != nil {
			return err
		}
	}
	return nil
}
