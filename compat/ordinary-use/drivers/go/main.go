// The drivers for franz-go and sarama. The argument names the library. load.py describes the variables and the output.
package main

import (
	"bufio"
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"
)

// The length of the number at the start of each value.
const digits = 10

var (
	address    = os.Getenv("ADDRESS")
	topic      = os.Getenv("TOPIC")
	codec      = os.Getenv("CODEC")
	size       = integer("SIZE")
	partitions = integer("PARTITIONS")
	pool       = must(os.ReadFile(os.Getenv("POOL")))

	output     = bufio.NewWriter(os.Stdout)
	outputLock sync.Mutex
)

func main() {
	produce, startReader := produceWithFranz, startFranzReader
	if os.Args[1] == "sarama" {
		produce, startReader = produceWithSarama, startSaramaReader
	}
	var tasks sync.WaitGroup
	if os.Getenv("ACTION") == "produce" {
		count, producers := integer("COUNT"), integer("PRODUCERS")
		for i := range producers {
			tasks.Go(func() { produce(i*count/producers, (i+1)*count/producers) })
		}
		tasks.Wait()
		return
	}
	for reader, list := range strings.Split(os.Getenv("READERS"), ";") {
		var assigned []int32
		for partition := range strings.SplitSeq(list, ",") {
			assigned = append(assigned, int32(must(strconv.Atoi(partition))))
		}
		tasks.Go(func() { startReader(reader, assigned) })
	}
	tasks.Wait()
	printLine("ready")
	for range time.Tick(50 * time.Millisecond) {
		outputLock.Lock()
		check(output.Flush())
		outputLock.Unlock()
	}
}

func pauseBefore(number int) {
	if number%partitions == 0 && os.Getenv("PAUSE_MS") != "" {
		time.Sleep(time.Duration(integer("PAUSE_MS")) * time.Millisecond)
	}
}

func body(number int) []byte {
	start := number * size % (len(pool) - size)
	return pool[start : start+size-digits]
}

func value(number int) []byte {
	return append(fmt.Appendf(nil, "%0*d", digits, number), body(number)...)
}

func report(reader int, partition int32, received []byte) {
	number := must(strconv.Atoi(string(received[:digits])))
	if !bytes.Equal(received[digits:], body(number)) {
		log.Fatalf("record %d is damaged", number)
	}
	printLine(reader, partition, number)
}

func printLine(words ...any) {
	outputLock.Lock()
	defer outputLock.Unlock()
	fmt.Fprintln(output, words...)
}

// Returns nil if the case has no TLS.
func tlsConfig() *tls.Config {
	if os.Getenv("CA") == "" {
		return nil
	}
	authorities := x509.NewCertPool()
	authorities.AppendCertsFromPEM(must(os.ReadFile(os.Getenv("CA"))))
	return &tls.Config{RootCAs: authorities}
}

func integer(variable string) int {
	return must(strconv.Atoi(os.Getenv(variable)))
}

func must[T any](result T, err error) T {
	check(err)
	return result
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
