package form_test

import (
	"strings"
	"testing"

	"petal/appliance/api"
)

// TestFormsNameKnownHosts checks that forms send the name of a host, which gives it its account, in place of its initiator.
func TestFormsNameKnownHosts(t *testing.T) {
	const initiator = "iqn.2026-11.example:db"
	c, open := newRecorder(), api.Target{Name: target, LUNs: []api.LUN{{Number: 3, Disk: "data"}}}
	c.objects["/v1/targets/"+target], c.objects["/v1/targets"] = open, []api.Target{open}
	c.objects["/v1/groups"], c.objects["/v1/hosts/db"] = []api.Group{{Name: "db", Initiators: []string{initiator}}}, api.Host{Name: "db"}
	for _, address := range []string{"set-acl?target=" + target, "mask-lun?lun=3&target=" + target, "share-disk?disk=data", "share-disk?disk=logs"} {
		_, err := c.submit(t, address, "initiators", initiator)
		if sent := c.sent(); err != nil || !strings.HasSuffix(sent, `["db"]}`) {
			t.Errorf("%s sends %s: %v", address, sent, err)
		}
	}
}
