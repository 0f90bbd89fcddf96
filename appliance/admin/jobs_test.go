package admin

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"petal/appliance/api"
	"petal/cluster/job"
)

// TestDescribeJob checks that failing items come first, that items with one name appear once, and that the
// number of items and the length of errors are limited.
func TestDescribeJob(t *testing.T) {
	long := errors.New(strings.Repeat("x", 10*maxJobText))
	s := job.Status{Name: "seal", State: job.Failing, Done: 1, Total: 43, LastError: long,
		Items: []job.ItemStatus{{Name: "queued", State: job.Waiting}}}
	for i := range 40 {
		s.Items = append(s.Items, job.ItemStatus{Name: fmt.Sprint("brick ", i/2), State: job.Running, Done: 1, Total: 4})
	}
	s.Items = append(s.Items, job.ItemStatus{Name: "brick 0", State: job.Failing, Err: long, Hint: "add space"})
	j := describeJob("n1", s)
	if len(j.Items) != maxJobItems || j.Total != 43 || j.LastSuccess != nil || j.LastError == "" || len(j.LastError) > maxJobText {
		t.Fatalf("%+v", j)
	}
	if x := j.Items[0]; x.State != "failing" || x.Error != j.LastError || x.Hint != "add space" {
		t.Errorf("first item: %+v", x)
	}
	if x := j.Items[1]; x != (api.JobItem{Name: "brick 1", State: "running", Percent: 25}) {
		t.Errorf("second item: %+v", x)
	}
}
