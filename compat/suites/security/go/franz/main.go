// The driver for franz-go.
package main

import (
	"context"
	"fmt"
	"strconv"
	"time"

	"compat/security/task"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/oauth"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"
)

var mechanisms = map[string]sasl.Mechanism{
	"PLAIN":         plain.Auth{User: task.Login, Pass: task.Secret}.AsMechanism(),
	"SCRAM-SHA-256": scram.Auth{User: task.Login, Pass: task.Secret}.AsSha256Mechanism(),
	"SCRAM-SHA-512": scram.Auth{User: task.Login, Pass: task.Secret}.AsSha512Mechanism(),
	"OAUTHBEARER":   oauth.Auth{Token: task.Secret}.AsMechanism(),
}

func main() {
	options := []kgo.Opt{kgo.SeedBrokers(task.Address), kgo.DialTLSConfig(task.TLS()), kgo.MetadataMinAge(200 * time.Millisecond)}
	if task.Mechanism != "" {
		options = append(options, kgo.SASL(mechanisms[task.Mechanism]))
	}
	action := produce
	if !task.Produces {
		action = consume
		options = append(options, kgo.ConsumeTopics(task.Topic), kgo.ConsumerGroup(task.Group))
	}
	client := task.Must(kgo.NewClient(options...))
	defer client.Close()
	task.Check(client.Ping(context.Background()))
	action(client)
}

func produce(client *kgo.Client) {
	for i := range task.Count {
		task.Check(client.ProduceSync(context.Background(), &kgo.Record{Topic: task.Topic, Value: []byte(strconv.Itoa(i))}).FirstErr())
		time.Sleep(task.Pause)
	}
}

func consume(client *kgo.Client) {
	for read := 0; read < task.Count; {
		fetches := client.PollFetches(context.Background())
		task.Check(fetches.Err())
		fetches.EachRecord(func(record *kgo.Record) { fmt.Println(string(record.Value)) })
		read += fetches.NumRecords()
	}
}
