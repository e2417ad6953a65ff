package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

// Phase is a run with a broker and groups of its own.
type Phase struct {
	name  string
	kills bool     // of members and of the broker
	modes []string // one group for each
}

func (p Phase) run(o Options, random *rand.Rand, brokers Brokers) bool {
	start := time.Now()
	brokers.start()
	client, err := kgo.NewClient(kgo.SeedBrokers(brokers.address()))
	check(err)
	defer client.Close()
	admin, topic := kadm.NewClient(client), "rolling-"+p.name
	createTopic(admin, topic)

	var groups []*Group
	for _, mode := range p.modes {
		groups = append(groups, newGroup(o, p.name+"-"+mode, mode, topic, brokers.address()))
	}
	memories := map[*Group]*Memory{}
	for _, g := range groups {
		g.fill()
		if o.ours != "" && o.duration >= memoryDurationMin {
			g.spared = 1
			memories[g] = watchMemory(g.slots[len(g.slots)-1])
		}
	}
	producer := newProducer(brokers.address(), topic)
	producer.start(o.rate)
	p.roll(o, random, brokers, groups)
	for _, g := range groups {
		g.fill()
	}
	if o.ours != "" {
		// A member that is stuck outside of its group would cause no lag.
		for _, g := range groups {
			if wrong := g.awaitBalance(20 * o.session); wrong != "" {
				g.Ledger.fail(wrong)
			}
		}
	}
	producer.end()

	passed := p.report(start, "producer", len(producer.acks) > 0 && len(producer.errors) == 0, some(producer.errors))
	lags := make([]string, len(groups))
	for i, g := range groups {
		lags[i] = settle(admin, g.name, topic, len(producer.acks), 20*o.session)
	}
	for _, g := range groups {
		g.end()
	}
	if p.kills {
		brokers.kill()
		brokers.start()
	}
	note("%s: a broker was started %d times", p.name, brokers.starts())
	for i, g := range groups {
		if lags[i] == "" {
			lags[i] = settle(admin, g.name, topic, len(producer.acks), 30*time.Second)
		}
		passed = p.judge(start, g, lags[i], producer.acks) && passed
		if memory := memories[g]; memory != nil {
			flat, figures := memory.judge()
			note("%s, %s: %s", p.name, g.kind(), figures)
			passed = p.report(start, g.kind()+": memory stays flat", flat, figures) && passed
		}
	}
	return passed
}

// roll lets members come and go, and the broker too, for the phase's duration.
func (p Phase) roll(o Options, random *rand.Rand, brokers Brokers, groups []*Group) {
	end := time.After(o.duration)
	var restarting sync.WaitGroup
	if p.kills {
		forBroker := rand.New(rand.NewPCG(random.Uint64(), 0))
		restarting.Go(func() { rollBroker(o, forBroker, brokers) })
	}
	for {
		wait := time.Duration(random.Int64N(int64(o.session / 2)))
		select {
		case <-time.After(wait):
			groups[random.IntN(len(groups))].step(random, p.kills)
		case <-end:
			restarting.Wait()
			return
		}
	}
}

// rollBroker kills the brokers in turn and starts them again, so often that it is over within the duration.
func rollBroker(o Options, random *rand.Rand, brokers Brokers) {
	each := o.duration / time.Duration(o.restarts+1)
	for restart := range o.restarts {
		broker := brokers[restart%len(brokers)]
		time.Sleep(each/2 + time.Duration(random.Int64N(int64(each/2))))
		broker.kill()
		time.Sleep(time.Duration(random.Int64N(int64(each / 8))))
		broker.start()
	}
}

// judge prints the checks of a group.
func (p Phase) judge(start time.Time, g *Group, lag string, acknowledged map[At]int64) bool {
	l := g.Ledger
	note("%s, %s: %d joins, %d leaves, %d kills; %d records, %d of them read twice or more", p.name, g.kind(), g.joined, g.left, g.killed,
		len(acknowledged), len(l.twice()))
	if text := l.errorText(); text != "" {
		note("%s, %s: members went on after %s", p.name, g.kind(), text)
	}
	missing, back, broken := some(l.missing(acknowledged)), some(l.wentBack()), l.brokenText()
	passed := p.report(start, g.kind()+": every record is read", missing == "", missing)
	if !p.kills {
		twice := some(l.twice())
		passed = p.report(start, g.kind()+": none is read twice", twice == "", twice) && passed
	}
	passed = p.report(start, g.kind()+": a new owner goes on where commits were acknowledged", back == "", back) && passed
	passed = p.report(start, g.kind()+": the lag ends at zero", lag == "", lag) && passed
	return p.report(start, g.kind()+": members come and go in order", broken == "", broken) && passed
}

func (p Phase) report(start time.Time, name string, passed bool, why string) bool {
	seconds := time.Since(start).Seconds()
	if passed {
		fmt.Printf("PASS %.2f %s: %s: %s\n", seconds, suite, p.name, name)
	} else {
		fmt.Printf("FAIL %.2f %s: %s: %s: %s\n", seconds, suite, p.name, name, why)
	}
	return passed
}

func (g *Group) kind() string {
	if g.mode != "consumer" {
		return "classic (" + g.mode + ")"
	}
	return g.mode
}

func createTopic(admin *kadm.Client, topic string) {
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	created, err := admin.CreateTopics(ctx, partitions, 1, nil, topic)
	check(err)
	check(created.Error())
}

// settle waits until the group has committed the ends of all partitions, in which so many records are at least. It returns what is
// wrong at the end of the patience.
func settle(admin *kadm.Client, group, topic string, records int, patience time.Duration) (wrong string) {
	for start := time.Now(); time.Since(start) < patience; time.Sleep(200 * time.Millisecond) {
		if wrong = lag(admin, group, topic, records); wrong == "" {
			return ""
		}
	}
	return fmt.Sprintf("after %v: %s", patience, wrong)
}

func lag(admin *kadm.Client, group, topic string, records int) string {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	ends, err := admin.ListEndOffsets(ctx, topic)
	if err == nil {
		err = ends.Error()
	}
	if err != nil {
		return err.Error()
	}
	committed, err := admin.FetchOffsets(ctx, group)
	if err == nil {
		err = committed.Error()
	}
	if err != nil {
		return err.Error()
	}
	var total, behind int64
	ends.Each(func(end kadm.ListedOffset) {
		total += end.Offset
		if at, there := committed.Lookup(topic, end.Partition); there {
			behind += end.Offset - at.At
		} else {
			behind += end.Offset
		}
	})
	switch {
	case total < int64(records):
		return fmt.Sprintf("the partitions hold %d records, but %d were acknowledged", total, records)
	case behind != 0:
		return fmt.Sprintf("lag %d of %d", behind, total)
	}
	return ""
}
