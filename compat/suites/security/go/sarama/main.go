// The driver for sarama. The files sarama-VERSION.mod put an old release in the place of today's, and the build tag
// saramaVERSION leaves out the settings that this release lacks.
package main

import (
	"context"
	"fmt"
	"log"
	"strconv"
	"time"

	"compat/security/task"

	"github.com/IBM/sarama"
)

// Each file for later releases adds its settings here.
var laterSettings []func(*sarama.Config)

func main() {
	sarama.Logger = log.Default() // Old releases give the cause of a failed connection only in their log.
	config := sarama.NewConfig()
	config.Version = sarama.MaxVersion
	config.Producer.Return.Successes = true
	config.Consumer.Offsets.Initial = sarama.OffsetOldest
	config.Net.TLS.Config = task.TLS()
	config.Net.TLS.Enable = config.Net.TLS.Config != nil
	config.Net.SASL.Enable = task.Mechanism != ""
	config.Net.SASL.User, config.Net.SASL.Password = task.Login, task.Secret
	for _, set := range laterSettings {
		set(config)
	}
	if task.Produces {
		produce(config)
	} else {
		consume(config)
	}
}

func produce(config *sarama.Config) {
	producer := task.Must(sarama.NewSyncProducer([]string{task.Address}, config))
	for i := range task.Count {
		_, _, err := producer.SendMessage(&sarama.ProducerMessage{Topic: task.Topic, Value: sarama.StringEncoder(strconv.Itoa(i))})
		task.Check(err)
		time.Sleep(task.Pause)
	}
	task.Check(producer.Close())
}

func consume(config *sarama.Config) {
	if task.Group == "denied" {
		config.Consumer.Group.Rebalance.Retry.Max = 0 // Otherwise 1.26 looks for the coordinator forever.
	}
	group := task.Must(sarama.NewConsumerGroup([]string{task.Address}, task.Group, config))
	task.Check(group.Consume(context.Background(), []string{task.Topic}, printer{}))
	task.Check(group.Close())
}

// printer prints the values of the only partition, and then ends the session.
type printer struct{}

func (printer) Setup(sarama.ConsumerGroupSession) error   { return nil }
func (printer) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (printer) ConsumeClaim(_ sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	for range task.Count {
		if message, open := <-claim.Messages(); open {
			fmt.Println(string(message.Value))
		}
	}
	return nil
}
