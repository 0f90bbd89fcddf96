package api

// Limits restrict the I/O of a disk, summed over all hosts and nodes.
type Limits struct {
	IOPS      uint64 `json:"iops" doc:"reads and writes per second; 0: no limit"`
	Bandwidth uint64 `json:"bandwidth" doc:"bytes per second; 0: no limit"`
	Burst     uint64 `json:"burst" doc:"seconds for which unused allowance can accumulate"`
}

// LimitsChange changes the limits whose fields are not nil.
type LimitsChange struct {
	IOPS      *uint64 `json:"iops,omitempty" doc:"reads and writes per second, at least 10; 0: no limit"`
	Bandwidth *uint64 `json:"bandwidth,omitempty" doc:"bytes per second, at least a million; 0: no limit"`
	Burst     *uint64 `json:"burst,omitempty" doc:"seconds, at most one day"`
}
