// The driver for sarama, franz-go and kafka-go. It also has the stories' own admin client, and the relay.
// ../../drivers.py describes the commands and the output.
package main

import (
	"bufio"
	"encoding/json"
	"fmt"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"
)

type command map[string]string

type fields map[string]any

var handlers = map[string]func(command) (any, error){
	"start": start, "stop": stop, "pause": pause, "resume": resume, "seek": seek, "ends": ends,

	"create": createTopic, "await_topic": awaitTopic, "delete": deleteTopic, "write": write, "delete_records": deleteRecords,
	"describe_group": describeGroup, "delete_group": deleteGroup,

	"open": openRelay, "close": closeRelay, "cut": cutRelay, "stall": stallRelay, "release": releaseRelay,
	"drop_commits": dropCommits, "pending": pendingRequests,
}

func main() {
	for input := bufio.NewScanner(os.Stdin); input.Scan(); {
		c := command{}
		for word := range strings.FieldsSeq(input.Text()) {
			name, value, _ := strings.Cut(word, "=")
			c[name] = value
		}
		go func() {
			if value, err := handlers[c["do"]](c); err != nil {
				emit(fields{"reply": c.number("id"), "error": err.Error()})
			} else {
				emit(fields{"reply": c.number("id"), "value": value})
			}
		}()
	}
}

func (c command) number(name string) int {
	return must(strconv.Atoi(c[name]))
}

func (c command) numbers(name string) (numbers []int32) {
	for word := range strings.FieldsFuncSeq(c[name], func(r rune) bool { return r == ',' }) {
		numbers = append(numbers, int32(must(strconv.Atoi(word))))
	}
	return numbers
}

func (c command) duration(name string) time.Duration {
	return time.Duration(c.number(name)) * time.Millisecond
}

var output sync.Mutex

func emit(line fields) {
	output.Lock()
	defer output.Unlock()
	fmt.Printf("%s\n", must(json.Marshal(line)))
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// A registry holds one value for each member. Commands run concurrently, so it has a lock.
type registry[T any] struct{ values sync.Map }

func (r *registry[T]) add(c command, value T) { r.values.Store(c["member"], value) }

func (r *registry[T]) get(c command) T {
	value, _ := r.values.Load(c["member"])
	return value.(T)
}

func (r *registry[T]) remove(c command) T {
	value, _ := r.values.LoadAndDelete(c["member"])
	return value.(T)
}
