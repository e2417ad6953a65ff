// Package ottlatest gives each test a real Kafka broker, without Docker.
//
// It runs the command ottla, which it finds through the variable OTTLA_BINARY, or else in PATH.
package ottlatest

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"
)

// Only a broker that hangs takes this long.
const patience = time.Minute

// Broker is a running broker or cluster. Its methods need [WithFaults], and fail the test if the broker refuses them.
// Like t.Fatal, they must be called from the goroutine of the test.
type Broker struct {
	// Bootstrap is the value for a client's bootstrap.servers.
	Bootstrap string
	// Brokers has the same addresses as a list. The brokers have the ids 0, 1 and so on.
	Brokers []string
	// HTTP is the URL of the console and the HTTP API.
	HTTP string
	// MQTT is the address for MQTT clients. It is empty without WithArgs("--mqtt").
	MQTT string

	t         testing.TB
	hasFaults bool
}

// Option configures [Start].
type Option struct {
	args      []string
	hasFaults bool
}

// WithBrokers runs a cluster of this many brokers.
func WithBrokers(count int) Option { return WithArgs(fmt.Sprintf("--brokers=%d", count)) }

// WithFaults turns on the methods of [Broker].
func WithFaults() Option { return Option{hasFaults: true} }

// WithSetting sets a broker setting, such as num.partitions. A [time.Duration] counts in milliseconds.
func WithSetting(name string, value any) Option {
	switch number := value.(type) {
	case time.Duration:
		value = milliseconds(number)
	case float64:
		value = strconv.FormatFloat(number, 'f', -1, 64)
	}
	return WithArgs(fmt.Sprintf("--set=%s=%v", name, value))
}

// milliseconds rounds up, so that a short time does not become none.
func milliseconds(length time.Duration) int64 { return (length + time.Millisecond - 1).Milliseconds() }

// WithArgs adds flags of ottla serve.
func WithArgs(args ...string) Option { return Option{args: args} }

// Start starts a broker with data of its own, on free ports. It ends with the test, and logs its warnings there.
func Start(t testing.TB, options ...Option) *Broker {
	t.Helper()
	args, hasFaults := []string{"serve", "--temporary"}, false
	for _, option := range options {
		args, hasFaults = append(args, option.args...), hasFaults || option.hasFaults
	}
	if hasFaults {
		args = append(args, "--faults")
	}
	line, err := run(t, args)
	if err != nil {
		t.Fatalf("ottlatest: %v", err)
	}
	var ready struct{ Bootstrap, HTTP, MQTT, Error string }
	if err := json.Unmarshal(line, &ready); err != nil {
		t.Fatalf("ottlatest: ottla printed %q instead of its addresses: %v", line, err)
	}
	if ready.Error != "" {
		t.Fatalf("ottlatest: ottla did not start: %s", ready.Error)
	}
	brokers := strings.Split(ready.Bootstrap, ",")
	return &Broker{Bootstrap: ready.Bootstrap, Brokers: brokers, HTTP: ready.HTTP, MQTT: ready.MQTT, t: t, hasFaults: hasFaults}
}

// With returns the same broker for a subtest or a fuzz target, whose test its methods then fail.
func (b *Broker) With(t testing.TB) *Broker {
	same := *b
	same.t = t
	return &same
}

// run starts the command, and returns the first line of its output.
func run(t testing.TB, args []string) ([]byte, error) {
	binary := os.Getenv("OTTLA_BINARY")
	if binary == "" {
		binary = "ottla"
	}
	ctx, stop := context.WithCancel(context.Background())
	t.Cleanup(stop)
	command := exec.CommandContext(ctx, binary, args...)
	command.Cancel = func() error { return command.Process.Signal(syscall.SIGTERM) }
	command.WaitDelay = patience
	command.Env = append([]string{"OTTLA_LOG=warn"}, os.Environ()...)
	// A fuzz test may not log while its target runs, so the log waits for the end.
	var log bytes.Buffer
	command.Stderr = &log
	// The broker ends when its input closes, so it cannot outlive this process. The command keeps the pipe open until Wait.
	if _, err := command.StdinPipe(); err != nil {
		return nil, err
	}
	output, err := command.StdoutPipe()
	if err != nil {
		return nil, err
	}
	if err := command.Start(); err != nil {
		return nil, fmt.Errorf("%w; install Ottla so that ottla is in PATH, or set OTTLA_BINARY to its path", err)
	}
	t.Cleanup(func() {
		stop()
		_ = command.Wait() // The broker logs its own failures.
		if log.Len() > 0 {
			t.Log(strings.TrimSpace(log.String()))
		}
	})
	defer time.AfterFunc(patience, func() { _ = command.Process.Kill() }).Stop()
	line, err := bufio.NewReader(output).ReadBytes('\n')
	if err != nil {
		return nil, fmt.Errorf("%s did not start, and this log has the reason", command.Path)
	}
	return line, nil
}
