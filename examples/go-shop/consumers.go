package main

import (
	"context"
	"errors"
	"time"

	"github.com/IBM/sarama"
	"go.uber.org/zap"
)

// billOrders reads as a member of a group. Several shops divide the orders among themselves, and a restart continues where the
// group has stopped.
func billOrders(ctx context.Context, brokers []string, log *zap.Logger) error {
	config := sarama.NewConfig()
	config.Consumer.Offsets.Initial = sarama.OffsetOldest
	group, err := sarama.NewConsumerGroup(brokers, "billing", config)
	if err != nil {
		return err
	}
	defer group.Close()
	// Consume also returns at each rebalance.
	for ctx.Err() == nil {
		if err := group.Consume(ctx, []string{ordersTopic}, billing{log}); err != nil && ctx.Err() == nil {
			log.Warn("the group cannot read", zap.Error(err))
			time.Sleep(time.Second)
		}
	}
	return nil
}

type billing struct{ log *zap.Logger }

func (billing) Setup(sarama.ConsumerGroupSession) error   { return nil }
func (billing) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (b billing) ConsumeClaim(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	for order := range claim.Messages() {
		b.log.Info("billed", zap.ByteString("customer", order.Key), zap.ByteString("order", order.Value))
		// The mark follows the work. So a crash can repeat an order, but skips none.
		session.MarkMessage(order, "")
	}
	return nil
}

// countViews reads one partition without a group. Each shop gets all views, and builds its counts again at each start.
func countViews(ctx context.Context, brokers []string, log *zap.Logger) error {
	consumer, err := sarama.NewConsumer(brokers, sarama.NewConfig())
	if err != nil {
		return err
	}
	defer consumer.Close()
	partition, err := consumer.ConsumePartition(viewsTopic, 0, sarama.OffsetOldest)
	if err != nil {
		return err
	}
	defer partition.Close()
	counts := map[string]int{}
	for {
		select {
		case <-ctx.Done():
			return nil
		case view, isOpen := <-partition.Messages():
			if !isOpen {
				return errors.New("the consumer of views has stopped")
			}
			product := string(view.Value)
			counts[product]++
			log.Info("viewed", zap.String("product", product), zap.Int("count", counts[product]))
		}
	}
}
