// Starts the image with Testcontainers for Go. `run` starts this program.
package main

import (
	"context"
	"errors"
	"log"
	"os"
	"os/exec"

	"github.com/testcontainers/testcontainers-go/modules/kafka"
	"github.com/testcontainers/testcontainers-go/modules/redpanda"
)

func main() {
	if err := errors.Join(checkKafka(context.Background()), checkRedpanda(context.Background())); err != nil {
		log.Fatal(err)
	}
}

func checkKafka(ctx context.Context) error {
	broker, err := kafka.Run(ctx, "localhost/ottla-kafka")
	if err != nil {
		return err
	}
	addresses, err := broker.Brokers(ctx)
	if err != nil {
		return err
	}
	return errors.Join(roundTrip("Go", addresses[0]), broker.Terminate(ctx))
}

func checkRedpanda(ctx context.Context) error {
	broker, err := redpanda.Run(ctx, "localhost/ottla-kafka")
	if err != nil {
		return err
	}
	address, err := broker.KafkaSeedBroker(ctx)
	if err != nil {
		return err
	}
	registry, err := broker.SchemaRegistryAddress(ctx)
	if err != nil {
		return err
	}
	subjects := exec.Command("curl", "-fsS", registry+"/subjects")
	return errors.Join(roundTrip("Go, Redpanda", address), subjects.Run(), broker.Terminate(ctx))
}

func roundTrip(name, address string) error {
	command := exec.Command("round-trip", name, address)
	command.Stdout, command.Stderr = os.Stdout, os.Stderr
	return command.Run()
}
