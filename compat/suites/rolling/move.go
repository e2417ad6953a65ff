package main

import (
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

// pauseMax is shorter than a session, so a rebalance that ends only by a timeout exceeds it.
const pauseMax = 5 * time.Second

// Move is a group of four whose members are replaced one by one with members that use ottla-client, while records are produced.
//
// A coordinator keeps the first member as the leader until it leaves. So the first member decides which library leads the mixed
// group. It is either one of the old library, which is replaced last, or already one of ours.
type Move struct {
	Phase
	mode      string
	old       []string // the command of the old members
	oursLeads bool
}

// moveAll runs the moves from one library. The arguments are BROKER OUR_MEMBER LIBRARY COMMAND…
func moveAll(args []string) {
	suite = "moving"
	address, library := args[0], args[2]
	o := Options{ours: args[1], members: 4, rate: 1500, session: 6 * time.Second}
	for _, leader := range []string{library, "ottla-client"} {
		for _, mode := range []string{"range", "cooperative-sticky"} {
			if name := library + ", led by " + leader; wanted(name) {
				Move{Phase: Phase{name: name}, mode: mode, old: args[3:], oursLeads: leader != library}.run(o, address)
			}
		}
	}
}

func (m Move) run(o Options, address string) {
	start := time.Now()
	client, err := kgo.NewClient(kgo.SeedBrokers(address))
	check(err)
	defer client.Close()
	admin, topic := kadm.NewClient(client), fmt.Sprintf("moving-%d", start.UnixNano())
	createTopic(admin, topic)

	g := newGroup(o, topic, m.mode, topic, address)
	producer := newProducer(address, topic)
	producer.start(o.rate)
	wrong := m.replaceMembers(g)
	producer.end()
	lag := settle(admin, g.name, topic, len(producer.acks), 30*time.Second)
	g.end()

	m.report(start, g.kind()+": producer", len(producer.acks) > 0 && len(producer.errors) == 0, some(producer.errors))
	m.report(start, g.kind()+": the leader gives equal shares after each step", wrong == "", wrong)
	pause := fmt.Sprintf("the longest pause of a partition was %.2f s", g.Ledger.pause.Seconds())
	note("%s, %s: %s", m.name, g.kind(), pause)
	m.report(start, g.kind()+": no partition stops", g.Ledger.pause <= pauseMax, pause)
	m.judge(start, g, lag, producer.acks)
}

// replaceMembers starts the group and moves it. It returns what went wrong.
func (m Move) replaceMembers(g *Group) (wrong string) {
	balanced := func() bool {
		wrong = g.awaitBalance(time.Minute)
		return wrong == ""
	}
	ours, firstOld := g.program, 1
	if !m.oursLeads {
		g.program, firstOld = m.old, 0
	}
	g.slots[0] = g.join()
	if !balanced() {
		return wrong
	}
	g.program = m.old
	g.fill()
	if !balanced() {
		return wrong
	}
	g.program = ours
	for slot := len(g.slots) - 1; slot >= firstOld; slot-- {
		led := g.led.Load()
		g.leave(g.slots[slot])
		<-g.slots[slot].ended
		g.slots[slot] = g.join()
		if !balanced() {
			return wrong
		}
		if oldLed := g.led.Load() > led; slot > 0 && oldLed == m.oursLeads {
			return fmt.Sprintf("the wrong library led when member %d was replaced", slot)
		}
	}
	return ""
}
