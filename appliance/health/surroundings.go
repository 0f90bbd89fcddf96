package health

import (
	"errors"
	"fmt"
	"strings"
	"syscall"

	"petal/appliance/api"
	"petal/cluster/phrase"
)

// Surroundings holds what the reporting node lacks on its own machine.
type Surroundings struct {
	Unbound          []error // one for each address at which the node cannot listen, with a hint
	NoClusterAddress bool    // cluster.listen is among them, so the node contacts no other node

	Dir     string // the node's directory
	Unsaved error  // why the cluster state cannot be saved there
	Stopped error  // why the node has stopped serving until its next start
}

func checkSurroundings(c *checker) {
	x := c.Surroundings
	if x.Unsaved != nil {
		c.add(stateNotSaved, c.self, fmt.Sprintf("this node cannot save the cluster state in %s, and cannot serve for long without that: %v", x.Dir, x.Unsaved),
			x.repairDrive(c.self.Name))
	}
	if len(x.Unbound) == 0 {
		return
	}
	var problems []string
	var fixes []api.Fix
	for _, err := range x.Unbound {
		problems = append(problems, err.Error())
		fixes = union(fixes, []api.Fix{fixOn(c.self.Name, phrase.HintOf(err), "")})
	}
	c.add(addressUnavailable, c.self, strings.Join(problems, "; ")+"; the node keeps trying",
		append(fixes, restartNode(c.self.Name, "if an address was wrong and you have corrected petal.toml"))...)
}

func (x Surroundings) repairDrive(node string) api.Fix {
	if errors.Is(x.Unsaved, syscall.ENOSPC) || errors.Is(x.Unsaved, syscall.EDQUOT) {
		return fixOn(node, "the file system of "+x.Dir+" is full: free some space or inodes there, or raise its quota, without deleting petal's files; "+
			"the node then continues by itself", "")
	}
	return look("check the drive of "+x.Dir+" in the kernel's log; the node continues by itself when it can write there", "journalctl --dmesg")
}

// cause returns a clause that says why the node would have no lease or no quorum even if all other nodes were well, and the fix.
// The clause is empty if there is no such reason.
func (x Surroundings) cause(node string) (string, api.Fix) {
	switch {
	case x.Unsaved != nil:
		return "it cannot save the cluster state in " + x.Dir, x.repairDrive(node)
	case x.Stopped != nil && phrase.HintOf(x.Stopped) != "":
		return "it has stopped after an error: " + x.Stopped.Error(), fixOn(node, phrase.HintOf(x.Stopped), "")
	case x.Stopped != nil:
		return "it has stopped after an error: " + x.Stopped.Error(), restartNode(node, "when you have saved its log")
	case x.NoClusterAddress:
		return "it cannot listen on the address cluster.listen", fixOn(node, "make that address available; the node then continues by itself", "")
	}
	return "", api.Fix{}
}
