package main

import (
	"bufio"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

// Group is the members of one group, each in a slot or on its way out, and the ledger of what they said.
type Group struct {
	name, mode string
	program    []string // the command of new members
	arguments  []string
	slots      []*Process
	spared     int // so many of the last slots keep their members until the end
	Ledger     *Ledger

	running sync.WaitGroup // members whose process or output has not ended
	joined  int
	left    int
	killed  int
	led     atomic.Int64 // how often members have said that they lead
}

// Process is a member.
type Process struct {
	command *exec.Cmd
	ended   chan struct{}
}

func newGroup(o Options, name, mode, topic, address string) *Group {
	program := []string{os.Args[0], "member"}
	if o.ours != "" {
		program = []string{o.ours}
	}
	return &Group{
		name: name, mode: mode, program: program, slots: make([]*Process, o.members), Ledger: newLedger(),
		arguments: []string{address, name, topic, mode, fmt.Sprint(o.session.Milliseconds())},
	}
}

// step lets a member join, leave or, where kills is set, be killed: whoever has the slot that is drawn, or nobody yet.
func (g *Group) step(random *rand.Rand, kills bool) {
	slot := random.IntN(len(g.slots) - g.spared)
	violent := random.IntN(2) == 0 && kills
	switch process := g.slots[slot]; {
	case process == nil:
		g.slots[slot] = g.join()
	case violent:
		check(process.command.Process.Kill())
		g.killed++
		g.slots[slot] = nil
	default:
		g.leave(process)
		g.slots[slot] = nil
	}
}

// fill lets members join until all slots are taken.
func (g *Group) fill() {
	for slot, process := range g.slots {
		if process == nil {
			g.slots[slot] = g.join()
		}
	}
}

func (g *Group) join() *Process {
	g.joined++
	p := &Process{command: exec.Command(g.program[0], slices.Concat(g.program[1:], g.arguments)...), ended: make(chan struct{})}
	p.command.Stderr = os.Stdout
	output, err := p.command.StdoutPipe()
	check(err)
	_, err = p.command.StdinPipe() // which is closed when this process ends, and ends the member
	check(err)
	check(p.command.Start())
	g.running.Add(1)
	go g.listen(p, output)
	return p
}

// leave tells a member to go. It has time for a broker that is being started again.
func (g *Group) leave(p *Process) {
	g.left++
	check(p.command.Process.Signal(syscall.SIGTERM))
	go func() {
		select {
		case <-p.ended:
		case <-time.After(40 * time.Second):
			g.Ledger.fail("a member did not leave within 40 s")
			_ = p.command.Process.Kill()
		}
	}()
}

// end lets all members leave, and returns when none is left.
func (g *Group) end() {
	for slot, process := range g.slots {
		if process != nil {
			g.leave(process)
			g.slots[slot] = nil
		}
	}
	g.running.Wait()
}

// awaitBalance waits until all partitions are being read, and each member reads an equal share. It returns what is wrong at the end of
// the patience.
func (g *Group) awaitBalance(patience time.Duration) string {
	var shares []int
	for start := time.Now(); time.Since(start) < patience; time.Sleep(50 * time.Millisecond) {
		readers, total := g.Ledger.readersSince(start), 0
		shares = nil
		for _, process := range g.slots {
			if process != nil {
				shares = append(shares, readers[process])
				total += readers[process]
			}
		}
		if total == partitions && slices.Max(shares)-slices.Min(shares) <= 1 {
			return ""
		}
	}
	return fmt.Sprintf("after %v, the members read %v of %d partitions", patience, shares, partitions)
}

// listen takes what a member says into the ledger. Half a line, the last of one that was killed, is not said.
func (g *Group) listen(p *Process, output io.Reader) {
	defer g.running.Done()
	assigned := map[int32]int64{}
	reader := bufio.NewReader(output)
	for {
		line, err := reader.ReadString('\n')
		if err != nil {
			break
		}
		g.take(p, strings.TrimSuffix(line, "\n"), assigned)
	}
	_ = p.command.Wait()
	if code := p.command.ProcessState.ExitCode(); code > 0 {
		g.Ledger.fail(fmt.Sprintf("a member ended with code %d", code))
	}
	close(p.ended)
}

// take reads a line. assigned has the partitions of which the member has read nothing since they were assigned, at a time.
func (g *Group) take(p *Process, line string, assigned map[int32]int64) {
	var partition int32
	var offset, time, value int64
	switch {
	case scan(line, "r %d %d %d", &partition, &offset, &value):
		if since, first := assigned[partition]; first {
			g.Ledger.started(partition, offset, since)
			delete(assigned, partition)
		}
		g.Ledger.read(p, partition, offset, value)
	case scan(line, "c %d %d %d", &partition, &offset, &time):
		g.Ledger.committed(partition, offset, time)
	case strings.HasPrefix(line, "a "):
		words := strings.Fields(line)[1:]
		_, err := fmt.Sscan(words[0], &time)
		check(err)
		for _, word := range words[1:] {
			_, err := fmt.Sscan(word, &partition)
			check(err)
			assigned[partition] = time
		}
	case line == "l":
		g.led.Add(1)
	case strings.HasPrefix(line, "e "):
		g.Ledger.failed(line[2:])
	default:
		g.Ledger.fail("a member said " + line)
	}
}

func scan(line, format string, values ...any) bool {
	n, err := fmt.Sscanf(line, format, values...)
	return err == nil && n == len(values)
}
