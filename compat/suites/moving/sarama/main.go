// A group member that uses sarama. ../../rolling/member.go describes the arguments and the output.
package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/IBM/sarama"
)

func main() {
	broker, name, topic, mode := os.Args[1], os.Args[2], os.Args[3], os.Args[4]
	session, err := time.ParseDuration(os.Args[5] + "ms")
	check(err)
	running, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	go func() {
		_, _ = io.Copy(io.Discard, os.Stdin) // ends when the parent does
		os.Exit(1)
	}()

	config := sarama.NewConfig()
	config.Consumer.Return.Errors = true
	config.Consumer.Offsets.Initial = sarama.OffsetOldest
	config.Consumer.Group.Session.Timeout = session
	config.Consumer.Group.Heartbeat.Interval = session / 12
	config.Consumer.Group.Rebalance.Retry.Backoff = 100 * time.Millisecond // the default of 2 s would dominate the pauses
	config.Consumer.Group.Rebalance.GroupStrategies = []sarama.BalanceStrategy{strategy(mode)}
	group, err := sarama.NewConsumerGroup([]string{broker}, name, config)
	check(err)
	go func() {
		for err := range group.Errors() {
			fmt.Println("e sarama:", err)
		}
	}()
	for running.Err() == nil {
		if err := group.Consume(running, []string{topic}, handler{}); err != nil {
			fmt.Println("e sarama:", err)
		}
	}
	check(group.Close())
}

type handler struct{}

func (handler) Setup(sarama.ConsumerGroupSession) error   { return nil }
func (handler) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (handler) ConsumeClaim(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	fmt.Println("a", time.Now().UnixNano(), claim.Partition())
	for record := range claim.Messages() {
		fmt.Println("r", record.Partition, record.Offset, string(record.Value))
		session.MarkMessage(record, "")
	}
	return nil
}

func strategy(mode string) sarama.BalanceStrategy {
	if mode == "range" {
		return reporting{sarama.NewBalanceStrategyRange()}
	}
	sticky := sarama.NewBalanceStrategyCooperativeSticky()
	return struct {
		reporting
		cooperative
	}{reporting{sticky}, sticky.(cooperative)}
}

// cooperative has the optional methods of the cooperative strategy, which a wrapper must keep.
type cooperative interface {
	SupportedProtocols() []sarama.RebalanceProtocol
	SubscriptionUserData([]string) ([]byte, error)
	OnAssignment(*sarama.ConsumerGroupMemberAssignment, int32)
}

// reporting is a strategy that also says that the member leads.
type reporting struct{ sarama.BalanceStrategy }

func (r reporting) Plan(members map[string]sarama.ConsumerGroupMemberMetadata, topics map[string][]int32) (sarama.BalanceStrategyPlan, error) {
	fmt.Println("l")
	return r.BalanceStrategy.Plan(members, topics)
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}
