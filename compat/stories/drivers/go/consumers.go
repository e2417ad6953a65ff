// Passes the commands for consumers to the three libraries.
package main

type consumer interface {
	stop() error
}

// A steerable consumer can pause and seek. kafka-go can do neither in a group.
type steerable interface {
	pause(partitions []int32)
	resume()
	seek(partitions []int32, toEnd bool) error
}

var consumers registry[consumer]

func start(c command) (any, error) {
	starters := map[string]func(command) (consumer, error){"sarama": startSarama, "franz-go": startFranz, "kafka-go": startKafkaGo}
	started, err := starters[c["client"]](c)
	if err == nil {
		consumers.add(c, started)
	}
	return nil, err
}

func stop(c command) (any, error) {
	return nil, consumers.remove(c).stop()
}

func pause(c command) (any, error) {
	consumers.get(c).(steerable).pause(c.numbers("partitions"))
	return nil, nil
}

func resume(c command) (any, error) {
	consumers.get(c).(steerable).resume()
	return nil, nil
}

func seek(c command) (any, error) {
	return nil, consumers.get(c).(steerable).seek(c.numbers("partitions"), c["to"] == "end")
}

func ends(c command) (any, error) {
	return map[string]func(command) ([]int64, error){"sarama": saramaEnds, "franz-go": franzEnds, "kafka-go": kafkaGoEnds}[c["client"]](c)
}

func (c command) reportRecord(partition int32, offset int64, value []byte) {
	emit(fields{"member": c["member"], "event": "record", "partition": partition, "offset": offset, "value": string(value)})
}

func (c command) reportError(err error) {
	emit(fields{"member": c["member"], "event": "note", "text": "the client reports: " + err.Error()})
}
