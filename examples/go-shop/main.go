// The shop takes orders over HTTP, and passes them on through Ottla with sarama.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/signal"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/IBM/sarama"
	"go.uber.org/zap"
)

const (
	ordersTopic   = "orders"
	viewsTopic    = "views"
	orderBytesMax = 100_000
)

func main() {
	brokers := flag.String("brokers", "localhost:9092", "the addresses of the brokers, with commas between them")
	listen := flag.String("listen", "127.0.0.1:8000", "the address of the shop")
	flag.Parse()

	// Without sampling, zap keeps repeated messages too.
	config := zap.NewProductionConfig()
	config.Sampling = nil
	log := zap.Must(config.Build())

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := run(ctx, strings.Split(*brokers, ","), *listen, log); err != nil {
		log.Fatal("the shop has failed", zap.Error(err))
	}
}

// run serves until the context ends or a part fails.
func run(ctx context.Context, brokers []string, listen string, log *zap.Logger) error {
	if err := createTopics(brokers); err != nil {
		return fmt.Errorf("creating the topics: %w", err)
	}
	producers, err := newProducers(brokers, log)
	if err != nil {
		return err
	}
	defer producers.close()
	listener, err := net.Listen("tcp", listen)
	if err != nil {
		return err
	}
	log.Info("listening", zap.String("url", "http://"+listener.Addr().String()))

	ctx, fail := context.WithCancelCause(ctx)
	var parts sync.WaitGroup
	parts.Go(func() { fail(billOrders(ctx, brokers, log)) })
	parts.Go(func() { fail(countViews(ctx, brokers, log)) })
	server := &http.Server{Handler: routes(producers, log), ReadTimeout: 10 * time.Second}
	parts.Go(func() { fail(server.Serve(listener)) })

	<-ctx.Done()
	// The running requests still need the producers.
	err = server.Shutdown(context.Background())
	parts.Wait()
	if cause := context.Cause(ctx); !errors.Is(cause, context.Canceled) {
		return cause
	}
	return err
}

func routes(producers *producers, log *zap.Logger) http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("POST /orders/{customer}", func(response http.ResponseWriter, request *http.Request) {
		order, err := io.ReadAll(http.MaxBytesReader(response, request.Body, orderBytesMax))
		if err != nil {
			http.Error(response, err.Error(), http.StatusBadRequest)
		} else if err := producers.sendOrder(request.PathValue("customer"), order); err != nil {
			log.Error("the broker has not confirmed an order", zap.Error(err))
			http.Error(response, "try again later", http.StatusServiceUnavailable)
		} else {
			response.WriteHeader(http.StatusCreated)
		}
	})
	mux.HandleFunc("GET /products/{name}", func(response http.ResponseWriter, request *http.Request) {
		producers.sendView(request.PathValue("name"))
		response.WriteHeader(http.StatusNoContent)
	})
	return mux
}

func createTopics(brokers []string) error {
	admin, err := sarama.NewClusterAdmin(brokers, sarama.NewConfig())
	if err != nil {
		return err
	}
	defer admin.Close()
	for topic, partitions := range map[string]int32{ordersTopic: 3, viewsTopic: 1} {
		err := admin.CreateTopic(topic, &sarama.TopicDetail{NumPartitions: partitions, ReplicationFactor: 1}, false)
		if err != nil && !errors.Is(err, sarama.ErrTopicAlreadyExists) {
			return err
		}
	}
	return nil
}
