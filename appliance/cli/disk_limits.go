package cli

import (
	"cmp"
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"petal/appliance/api"
	"petal/appliance/config"
)

func limitFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{Name: "iops", Usage: "limit all hosts together to `N` reads and writes per second, or none"},
		&cli.StringFlag{Name: "bandwidth", Usage: "limit all hosts together to `SIZE` per second, such as 100MiB, or none"},
		&cli.StringFlag{Name: "burst",
			Usage: "let unused allowance accumulate for up to `TIME`, such as 30s, or none; needs --iops or --bandwidth"},
	}
}

// limitsChange returns the changes that the flags make to a disk's limits, or nil if there are none.
func limitsChange(c *call) (*api.LimitsChange, error) {
	iops, errIOPS := limitFlag(c, "iops", func(text string) (uint64, error) {
		n, err := strconv.ParseUint(text, 10, 64)
		if err != nil {
			return 0, c.misuse(fmt.Sprintf("--iops %q is not a number", text), "write only digits, such as 5000, or none")
		}
		return n, nil
	})
	bandwidth, errBandwidth := limitFlag(c, "bandwidth", func(text string) (uint64, error) {
		return c.size("--bandwidth", strings.TrimSuffix(text, "/s"))
	})
	burst, errBurst := limitFlag(c, "burst", func(text string) (uint64, error) {
		d, err := config.ParseDuration(text)
		if err != nil || d <= 0 {
			return 0, c.misuse(fmt.Sprintf("--burst %q is not a time", text), "write a time such as 30s or 5m, or none")
		}
		return uint64(math.Ceil(d.Seconds())), nil
	})
	if iops == nil && bandwidth == nil && burst == nil {
		return nil, nil
	}
	return &api.LimitsChange{IOPS: iops, Bandwidth: bandwidth, Burst: burst}, cmp.Or(errIOPS, errBandwidth, errBurst)
}

// limitFlag returns the value of a limit, 0 for no limit, or nil if the flag was not given.
func limitFlag(c *call, flag string, parse func(string) (uint64, error)) (*uint64, error) {
	if !c.IsSet(flag) {
		return nil, nil
	}
	text := strings.TrimSpace(c.String(flag))
	if text == "none" || text == "off" || text == "0" {
		return new(uint64), nil
	}
	n, err := parse(text)
	return &n, err
}

func limitsText(l *api.Limits) string {
	var parts []string
	if l.IOPS > 0 {
		parts = append(parts, fmt.Sprintf("%d IOPS", l.IOPS))
	}
	if l.Bandwidth > 0 {
		parts = append(parts, size(l.Bandwidth)+"/s")
	}
	if l.Burst > 0 {
		parts = append(parts, fmt.Sprint("burst ", time.Duration(l.Burst)*time.Second))
	}
	return strings.Join(parts, ", ")
}
