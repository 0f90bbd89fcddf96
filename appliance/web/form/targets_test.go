package form_test

import (
	"strings"
	"testing"

	"petal/appliance/api"
	"petal/tools/testenv"
)

// TestFormsNameKnownHosts checks that forms send the name of a host, which gives it its account, in place of its initiator.
func TestFormsNameKnownHosts(t *testing.T) {
	testenv.PastLoss(t)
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

// TestRemovalOfMutualUser checks the command of a form whose mutual user is emptied. Without the flag, it would keep that user.
func TestRemovalOfMutualUser(t *testing.T) {
	c, mutual := newRecorder(), api.CHAP{User: "host", MutualUser: "petal"}
	c.objects["/v1/targets/"+target], c.objects["/v1/discovery/chap"] = api.Target{Name: target, CHAP: mutual}, mutual
	for _, address := range []string{"set-chap?target=" + target, "set-discovery-chap"} {
		values := untouched(c.open(t, address, nil))
		values.Del("mutual_user")
		if line := c.open(t, address, values).Commands()[0]; !strings.Contains(line, "--mutual-user ''") {
			t.Errorf("%s shows %s", address, line)
		}
	}
}
