package ottlatest

import (
	"fmt"
	"io"
	"runtime"
	"strings"
	"testing"
	"time"
)

// recorder keeps the message of a failure, instead of failing.
type recorder struct {
	testing.TB
	message chan string
}

func (r recorder) Fatalf(format string, values ...any) {
	r.message <- fmt.Sprintf(format, values...)
	runtime.Goexit()
}

func expectFailure(t *testing.T, cause string, test func(testing.TB)) {
	t.Helper()
	r := recorder{t, make(chan string)}
	go func() {
		test(r)
		r.message <- "no failure"
	}()
	if message := <-r.message; !strings.Contains(message, cause) {
		t.Errorf("expected %q: %s", cause, message)
	}
}

func expectAnswer(t *testing.T, kafka *Broker, path, part string) {
	t.Helper()
	response, err := client.Get(kafka.HTTP + "/api/v1/" + path)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	if body, _ := io.ReadAll(response.Body); !strings.Contains(string(body), part) {
		t.Errorf("expected %q: %s", part, body)
	}
}

func TestEveryFaultReachesTheBroker(t *testing.T) {
	id := 4
	kafka := Start(t, WithFaults(), WithSetting("node.id", id))
	for _, pair := range [][2]func(int){{kafka.Kill, kafka.Restart}, {kafka.KillWithoutTakeover, kafka.Restart}, {kafka.Freeze, kafka.Thaw}} {
		pair[0](id)
		expectAnswer(t, kafka, "broker", "killed or frozen")
		pair[1](id)
		expectAnswer(t, kafka, "broker", `"node_id":4`)
	}
	kafka.FillDisk()
	expectAnswer(t, kafka, "findings", "disk")
	kafka.FreeDisk()
	rule := kafka.AddRule(Rule{Request: "Fetch", Broker: &id, Delay: time.Second})
	expectAnswer(t, kafka, "faults/rules", `"delay_ms":1000`)
	if hits := rule.Hits(); hits != 0 {
		t.Errorf("%d hits", hits)
	}
	rule.Remove()
	expectAnswer(t, kafka, "faults/rules", "[]")
	kafka.AddPartitionRule(0, Rule{Request: "Produce", Topic: "orders", Drop: Before})
	expectAnswer(t, kafka, "faults/rules", `"partition":0`)
}

func FuzzTargetsShareABroker(f *testing.F) {
	kafka := Start(f, WithFaults(), WithSetting("log.retention.ms", time.Hour), WithSetting("log.segment.bytes", 1e8))
	f.Add(0)
	f.Fuzz(func(t *testing.T, _ int) {
		kafka.With(t).FillDisk()
		kafka.With(t).AddRule(Rule{Delay: time.Microsecond})
		expectAnswer(t, kafka, "faults/rules", `"delay_ms":1,`)
	})
}

func TestErrorsSayWhatToDo(t *testing.T) {
	expectFailure(t, "faults are off", func(t testing.TB) { Start(t).Kill(0) })
	expectFailure(t, `"a/b c" has no members`, func(t testing.TB) { Start(t, WithFaults()).Rebalance("a/b c") })
	expectFailure(t, "did you mean num.partitions", func(t testing.TB) { Start(t, WithSetting("num.partition", 3)) })
	expectFailure(t, "'--mqt'", func(t testing.TB) { Start(t, WithArgs("--mqt")) })
	t.Setenv("OTTLA_BINARY", "")
	t.Setenv("PATH", t.TempDir())
	expectFailure(t, "or set OTTLA_BINARY", func(t testing.TB) { Start(t) })
}
