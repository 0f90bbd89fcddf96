package api

// Limits are those of a disk, for all its hosts at all nodes together.
type Limits struct {
	IOPS      uint64 `json:"iops" doc:"reads and writes a second; 0: any number"`
	Bandwidth uint64 `json:"bandwidth" doc:"bytes a second; 0: any number"`
	Burst     uint64 `json:"burst" doc:"seconds; what the limits allow in so long is saved up while the disk is used less"`
}

// LimitsChange says which limits of a disk to change; nil fields stay.
type LimitsChange struct {
	IOPS      *uint64 `json:"iops,omitempty" doc:"reads and writes a second, 10 or more; 0: any number"`
	Bandwidth *uint64 `json:"bandwidth,omitempty" doc:"bytes a second, a million or more; 0: any number"`
	Burst     *uint64 `json:"burst,omitempty" doc:"seconds, a day at most"`
}
