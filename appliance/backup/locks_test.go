package backup

import (
	"net/http"
	"testing"
	"time"

	"petal/appliance/api"
	"petal/appliance/backup/s3test"
	"petal/tools/testenv"
)

// TestExtendLocks checks that the last chain and that of the last complete cut stay locked while no backups succeed,
// and that no other chain does.
func TestExtendLocks(t *testing.T) {
	testenv.PastLoss(t)
	r := onS3(t)
	r.Policy.Lock, r.clock = true, r.clock.Truncate(time.Second)
	start := r.clock
	var all []Backup
	for i := range 4 { // three chains, of which the last has an increment
		r.noBase = i < 3
		r.snapshot(4, 1+i)
		all = append(all, r.write())
	}
	// extend calls ExtendLocks on a day, and checks the days on which the next call is due and the locks end.
	extend := func(on time.Duration, cut string, next time.Duration, ends ...time.Duration) {
		t.Helper()
		r.clock = start.Add(on * day)
		if got, err := r.ExtendLocks(t.Context(), diskID, cut); err != nil || got.Sub(start) != next*day {
			t.Fatalf("day %d: the next call is due after %v, want %d days; error %v", on, got.Sub(start), next, err)
		}
		for i, b := range all {
			for _, prefix := range []string{b.manifestKey(), b.directory()} {
				if got := r.server.LockedUntil(t, pathOf(t)+"/"+prefix).Sub(start); got != ends[i]*day {
					t.Fatalf("day %d: %s is locked for %v, want %d days", on, prefix, got, ends[i])
				}
			}
		}
	}
	extend(3, "cut1", 4, 5, 5, 5, 5)
	extend(4, "cut1", 5, 5, 6, 6, 6)
	extend(9, "", 10, 5, 6, 11, 11)
	extend(8, "", 9, 5, 6, 11, 11) // a longer lock is no error

	r.server.Vandalize(t) // this hides each file behind another version and a delete marker
	all = all[1:]
	extend(20, "cut1", 21, 22, 22, 22)
	r.restoreAll()

	r.server.Intercept(func(w http.ResponseWriter, req *http.Request, next http.Handler) {
		if req.Method == http.MethodPut {
			s3test.Refuse(w, http.StatusForbidden, "AccessDenied")
		} else {
			next.ServeHTTP(w, req)
		}
	})
	r.clock = r.clock.Add(day)
	if _, err := r.ExtendLocks(t.Context(), diskID, ""); !api.IsKind(err, api.Forbidden) {
		t.Errorf("a missing permission gives %v", err)
	}
}
