package main

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"time"
)

// mallocs is how often this process has allocated.
func mallocs() uint64 {
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return m.Mallocs
}

// usage returns the processor time and the resident bytes of running processes together. The time
// is the scheduler's for each thread: that of a whole process is counted in steps of 10 ms.
func usage(children ...*child) (cpu time.Duration, rss float64, err error) {
	scan := func(path string, into ...any) error {
		b, err := os.ReadFile(path)
		if err == nil {
			_, err = fmt.Sscan(string(b), into...)
		}
		return err
	}
	for _, c := range children {
		dir := fmt.Sprint("/proc/", c.cmd.Process.Pid)
		var size, pages int
		if err := scan(dir+"/statm", &size, &pages); err != nil {
			return 0, 0, err
		}
		rss += float64(pages * os.Getpagesize())
		threads, _ := filepath.Glob(dir + "/task/*") // the pattern is well-formed
		for _, thread := range threads {
			var ran time.Duration
			if err := scan(thread+"/schedstat", &ran); err != nil {
				return 0, 0, err
			}
			cpu += ran
		}
	}
	return cpu, rss, nil
}

// work is what running processes have done together, in all their threads.
type work struct {
	cpu          time.Duration
	user, system float64 // clock ticks, which are too coarse for more than dividing cpu
	switches     float64 // context switches, voluntary or not
}

func workOf(children ...*child) (w work, err error) {
	if w.cpu, _, err = usage(children...); err != nil {
		return w, err
	}
	for _, c := range children {
		dir := fmt.Sprint("/proc/", c.cmd.Process.Pid)
		stat, err := os.ReadFile(dir + "/stat")
		if err != nil {
			return w, err
		}
		// The program's name may contain spaces. The third field follows it.
		fields := strings.Fields(string(stat[bytes.LastIndexByte(stat, ')')+1:]))
		var user, system float64
		if _, err := fmt.Sscan(fields[14-3]+" "+fields[15-3], &user, &system); err != nil {
			return w, err
		}
		w.user, w.system = w.user+user, w.system+system
		threads, _ := filepath.Glob(dir + "/task/*/status") // the pattern is well-formed
		for _, thread := range threads {
			status := procCounts(thread)
			w.switches += status["voluntary_ctxt_switches"] + status["nonvoluntary_ctxt_switches"]
		}
	}
	return w, nil
}

func (w work) since(before work) work {
	return work{
		cpu: w.cpu - before.cpu, user: w.user - before.user, system: w.system - before.system,
		switches: w.switches - before.switches,
	}
}

// procCounts returns the numbers in a file of "name: number" lines. It returns none if the file
// cannot be read, as when its thread has ended.
func procCounts(path string) map[string]float64 {
	text, _ := os.ReadFile(path)
	counts := map[string]float64{}
	for line := range strings.Lines(string(text)) {
		name, value, _ := strings.Cut(line, ":")
		if n, err := strconv.ParseFloat(strings.TrimSpace(value), 64); err == nil {
			counts[name] = n
		}
	}
	return counts
}
