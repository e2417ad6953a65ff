package main

import (
	"errors"
	"time"

	"github.com/IBM/sarama"
	"go.uber.org/zap"
)

// producers has one producer of each kind. An order must be stored before the customer gets an answer, so its producer is
// synchronous. A view of a product must never delay the page, so its producer is asynchronous.
type producers struct {
	orders sarama.SyncProducer
	views  sarama.AsyncProducer
	log    *zap.Logger
}

func newProducers(brokers []string, log *zap.Logger) (*producers, error) {
	config := sarama.NewConfig()
	config.Producer.Return.Successes = true
	// With these three settings, the broker stores an order only once, even if sarama sends it again.
	config.Producer.Idempotent = true
	config.Producer.RequiredAcks = sarama.WaitForAll
	config.Net.MaxOpenRequests = 1
	orders, err := sarama.NewSyncProducer(brokers, config)
	if err != nil {
		return nil, err
	}
	views, err := sarama.NewAsyncProducer(brokers, sarama.NewConfig())
	if err != nil {
		orders.Close()
		return nil, err
	}
	// The producer stops if nobody reads its errors.
	go func() {
		for failure := range views.Errors() {
			log.Warn("a view is lost", zap.Error(failure.Err))
		}
	}()
	return &producers{orders: orders, views: views, log: log}, nil
}

// sendOrder returns when the order is on the broker's disk. The key keeps each customer's orders in sequence.
func (p *producers) sendOrder(customer string, order []byte) error {
	_, _, err := p.orders.SendMessage(&sarama.ProducerMessage{
		Topic: ordersTopic,
		Key:   sarama.StringEncoder(customer),
		Value: sarama.ByteEncoder(order),
	})
	return err
}

// sendView drops the view if the producer has taken none for a moment, as during an outage.
func (p *producers) sendView(product string) {
	select {
	case p.views.Input() <- &sarama.ProducerMessage{Topic: viewsTopic, Value: sarama.StringEncoder(product)}:
	case <-time.After(50 * time.Millisecond):
		p.log.Warn("a view is lost, because the producer is busy")
	}
}

// close sends the views that still wait.
func (p *producers) close() {
	if err := errors.Join(p.orders.Close(), p.views.Close()); err != nil {
		p.log.Warn("the producers have not closed in order", zap.Error(err))
	}
}
