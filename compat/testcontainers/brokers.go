// Starts the image with Testcontainers for Go. `run` starts this program.
package main

import (
	"context"
	"log"
	"os"
	"os/exec"

	"github.com/testcontainers/testcontainers-go/modules/kafka"
)

func main() {
	if err := check(context.Background()); err != nil {
		log.Fatal(err)
	}
}

func check(ctx context.Context) error {
	broker, err := kafka.Run(ctx, "localhost/ottla-kafka")
	if err != nil {
		return err
	}
	addresses, err := broker.Brokers(ctx)
	if err != nil {
		return err
	}
	roundTrip := exec.Command("round-trip", "Go", addresses[0])
	roundTrip.Stdout, roundTrip.Stderr = os.Stdout, os.Stderr
	if err := roundTrip.Run(); err != nil {
		return err
	}
	return broker.Terminate(ctx)
}
