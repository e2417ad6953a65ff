// Logs numbered lines at a fixed rate, and prints its longest call in milliseconds.
package main

import (
	"flag"
	"fmt"
	"log/slog"
	"os"
	"time"

	"go.uber.org/zap"
)

const path = "/api/v1/customers/8f14e45f/orders?expand=items,shipping"

func withZap() func(int) {
	config := zap.NewProductionConfig()
	config.Sampling = nil // otherwise zap drops repeated messages beyond 100 a second
	logger := zap.Must(config.Build())
	return func(n int) {
		logger.Info("request served", zap.Int("n", n), zap.String("path", path), zap.Int("status", 200))
	}
}

func withSlog() func(int) {
	logger := slog.New(slog.NewJSONHandler(os.Stderr, nil))
	return func(n int) { logger.Info("request served", "n", n, "path", path, "status", 200) }
}

func main() {
	library := flag.String("library", "zap", "zap or slog")
	rate := flag.Int("rate", 20000, "lines per second")
	lines := flag.Int("lines", 20000, "lines in all")
	flag.Parse()
	log := withZap()
	if *library == "slog" {
		log = withSlog()
	}
	var longest time.Duration
	start := time.Now()
	for n := range *lines {
		time.Sleep(time.Until(start.Add(time.Duration(n) * time.Second / time.Duration(*rate))))
		before := time.Now()
		log(n)
		longest = max(longest, time.Since(before))
	}
	fmt.Println(longest.Seconds() * 1000)
}
