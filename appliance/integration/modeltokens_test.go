package integration

import "petal/appliance/api"

// opRefuseOverQuota checks that a disk cannot be renamed into a prefix whose quota is too small.
func opRefuseOverQuota(m *modelRun) bool {
	d := m.pickWritable((*shadowDisk).idle)
	if d == nil {
		return false
	}
	token := m.newName("t")
	m.do(d.site, "access", "create", token, "--role", "operator", "--prefix", token+".", "--quota", "1B")
	m.refused(api.NoSpace, d.site, "disk", "rename", d.name, token+".x")
	m.do(d.site, "access", "remove", token)
	return true
}
