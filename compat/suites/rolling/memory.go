package main

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"time"
)

const (
	memoryDurationMin = time.Minute // a shorter run shows only the start of the process
	growthKiBMax      = 512
)

// Memory is the anonymous resident memory of a member, sampled every second. Pages of the program's file do not count.
type Memory struct {
	samplesKiB []int
	ended      chan struct{}
}

func watchMemory(p *Process) *Memory {
	m := &Memory{ended: make(chan struct{})}
	go func() {
		defer close(m.ended)
		for {
			select {
			case <-p.ended:
				return
			case <-time.After(time.Second):
			}
			status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", p.command.Process.Pid))
			var kib int
			if _, rest, _ := strings.Cut(string(status), "RssAnon:"); scan(rest, "%d", &kib) {
				m.samplesKiB = append(m.samplesKiB, kib)
			}
		}
	}()
	return m
}

// judge waits for the member's end, and compares the medians of the second and the last fifth of its life.
func (m *Memory) judge() (flat bool, figures string) {
	<-m.ended
	n := len(m.samplesKiB)
	if n < 5 {
		return false, fmt.Sprintf("only %d samples of memory", n)
	}
	var medians [5]int
	for i := range medians {
		fifth := slices.Sorted(slices.Values(m.samplesKiB[i*n/5 : (i+1)*n/5]))
		medians[i] = fifth[len(fifth)/2]
	}
	return medians[4]-medians[1] <= growthKiBMax,
		fmt.Sprintf("memory by fifth of the run %v KiB, peak %d KiB", medians, slices.Max(m.samplesKiB))
}
