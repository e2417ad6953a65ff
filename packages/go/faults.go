package ottlatest

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"time"
)

// Moment says when a connection is dropped.
type Moment string

const (
	// Before closes the connection before the request takes effect.
	Before Moment = "before"
	// After lets the request take effect, and closes the connection instead of answering.
	After Moment = "after"
)

// Rule is a fault for some requests. It needs exactly one of Delay, Error and Drop.
// Without a condition, it applies to all requests until it is removed.
type Rule struct {
	// Request is Kafka's name, such as Produce.
	Request string `json:"request,omitempty"`
	Topic   string `json:"topic,omitempty"`
	// Client is a client id.
	Client string `json:"client,omitempty"`
	// Broker points to the id of a broker.
	Broker *int `json:"broker,omitempty"`
	// Count is how many times the rule applies.
	Count int `json:"count,omitempty"`

	Delay time.Duration `json:"-"`
	// Error is Kafka's name, such as NOT_ENOUGH_REPLICAS.
	Error string `json:"error,omitempty"`
	Drop  Moment `json:"drop,omitempty"`
}

// AddedRule is a rule in force.
type AddedRule struct {
	broker *Broker
	path   string
}

// Kill closes a broker's connections, and refuses new ones.
func (b *Broker) Kill(id int) { b.t.Helper(); b.post("brokers/%d/kill", id) }

// KillWithoutTakeover kills a broker, and leaves its partitions without a leader until its restart.
func (b *Broker) KillWithoutTakeover(id int) {
	b.t.Helper()
	b.post("brokers/%d/kill-without-takeover", id)
}

// Restart starts a broker again, with its address and its data.
func (b *Broker) Restart(id int) { b.t.Helper(); b.post("brokers/%d/restart", id) }

// Freeze keeps a broker's connections open, but answers nothing.
func (b *Broker) Freeze(id int) { b.t.Helper(); b.post("brokers/%d/freeze", id) }

// Thaw lets a frozen broker go on.
func (b *Broker) Thaw(id int) { b.t.Helper(); b.post("brokers/%d/thaw", id) }

// FillDisk makes producers get KAFKA_STORAGE_ERROR.
func (b *Broker) FillDisk() { b.t.Helper(); b.post("disk/fill") }

// FreeDisk lets producers write again.
func (b *Broker) FreeDisk() { b.t.Helper(); b.post("disk/free") }

// Rebalance begins a rebalance of a group.
func (b *Broker) Rebalance(group string) {
	b.t.Helper()
	b.post("groups/%s/rebalance", url.PathEscape(group))
}

// AddRule adds a fault for some requests.
func (b *Broker) AddRule(rule Rule) AddedRule {
	b.t.Helper()
	return b.addRule(rule, nil)
}

// AddPartitionRule adds a fault for the requests that name this partition of the rule's Topic.
func (b *Broker) AddPartitionRule(partition int32, rule Rule) AddedRule {
	b.t.Helper()
	return b.addRule(rule, &partition)
}

func (b *Broker) addRule(rule Rule, partition *int32) AddedRule {
	b.t.Helper()
	body := struct {
		Rule
		Partition *int32 `json:"partition,omitempty"`
		DelayMS   int64  `json:"delay_ms,omitempty"`
	}{rule, partition, milliseconds(rule.Delay)}
	return AddedRule{b, fmt.Sprintf("rules/%d", b.call(http.MethodPost, "rules", body).ID)}
}

// Hits returns how many requests the rule has applied to.
func (r AddedRule) Hits() int {
	r.broker.t.Helper()
	return r.broker.call(http.MethodGet, r.path, nil).Hits
}

// Remove ends the fault.
func (r AddedRule) Remove() {
	r.broker.t.Helper()
	r.broker.call(http.MethodDelete, r.path, nil)
}

// The default transport would use the proxies that the environment names, and keep a goroutine after the test.
var client = http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: patience}

type answer struct {
	ID, Hits int
	Error    string
}

func (b *Broker) post(format string, values ...any) {
	b.t.Helper()
	b.call(http.MethodPost, fmt.Sprintf(format, values...), nil)
}

func (b *Broker) call(method, path string, body any) answer {
	b.t.Helper()
	if !b.hasFaults {
		b.t.Fatalf("ottlatest: faults are off: call Start(t, ottlatest.WithFaults())")
	}
	fields, err := send(method, b.HTTP+"/api/v1/faults/"+path, body)
	if err != nil {
		b.t.Fatalf("ottlatest: %v", err)
	}
	return fields
}

func send(method, address string, body any) (fields answer, err error) {
	var text []byte
	if body != nil {
		if text, err = json.Marshal(body); err != nil {
			return fields, err
		}
	}
	request, err := http.NewRequest(method, address, bytes.NewReader(text))
	if err != nil {
		return fields, err
	}
	response, err := client.Do(request)
	if err != nil {
		return fields, err
	}
	defer response.Body.Close()
	if err = json.NewDecoder(response.Body).Decode(&fields); err == nil && response.StatusCode != http.StatusOK {
		err = errors.New(fields.Error)
	}
	return fields, err
}
