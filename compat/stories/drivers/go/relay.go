// The relay stands between one consumer and the brokers. Each connection of the consumer gets its own connection to a broker.
// The relay changes only the brokers' ports in answers. It can stall or cut the connections, and observe.go reports what passes.
package main

import (
	"bufio"
	"encoding/binary"
	"errors"
	"io"
	"maps"
	"net"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

type relay struct {
	member string
	// The relay cuts all connections when the consumer first asks for an offset or for records.
	cutsAtFirstRead bool

	lock         sync.Mutex
	changed      *sync.Cond
	listeners    map[string]net.Listener // by the address of the broker
	sessions     map[string]fetchSession // by the address of the broker, because a session can outlive its connection
	links        map[*link]bool
	linksOpened  int
	isCut        bool
	isStalled    bool
	dropsCommits bool
}

// A link joins one connection of the consumer to one connection to a broker.
type link struct {
	number         int
	client, broker net.Conn
	address        string              // of the broker
	pending        map[int32]*exchange // by correlation id, under the relay's lock
}

var relays registry[*relay]

// Returns the address that the consumer must use.
func openRelay(c command) (any, error) {
	r := &relay{
		member: c["member"], cutsAtFirstRead: c["cuts"] == "yes",
		listeners: map[string]net.Listener{}, sessions: map[string]fetchSession{}, links: map[*link]bool{},
	}
	r.changed = sync.NewCond(&r.lock)
	relays.add(c, r)
	return r.listenerFor(c["address"]).String(), nil
}

func closeRelay(c command) (any, error) {
	r := relays.remove(c)
	r.cut()
	r.update(func() {
		for _, listener := range r.listeners {
			listener.Close()
		}
	})
	return nil, nil
}

// The ports stay taken until `close`, so that the consumer cannot reach the relay of another one.
func cutRelay(c command) (any, error) {
	relays.get(c).cut()
	return nil, nil
}

// Holds back all further requests, and waits for the answers to the earlier ones.
func stallRelay(c command) (any, error) {
	r := relays.get(c)
	r.lock.Lock()
	defer r.lock.Unlock()
	r.isStalled = true
	for len(r.exchanges()) > 0 {
		r.changed.Wait()
	}
	return nil, nil
}

func releaseRelay(c command) (any, error) {
	r := relays.get(c)
	r.update(func() { r.isStalled = false })
	return nil, nil
}

func dropCommits(c command) (any, error) {
	r := relays.get(c)
	r.update(func() { r.dropsCommits = true })
	return nil, nil
}

// Returns the partitions of the unanswered fetches.
func pendingRequests(c command) (any, error) {
	r := relays.get(c)
	r.lock.Lock()
	defer r.lock.Unlock()
	partitions := []int32{}
	for _, pending := range r.exchanges() {
		partitions = slices.AppendSeq(partitions, maps.Keys(pending.fetched))
	}
	return partitions, nil
}

func (r *relay) update(change func()) {
	r.lock.Lock()
	defer r.lock.Unlock()
	change()
	r.changed.Broadcast()
}

// The caller holds the lock.
func (r *relay) exchanges() (all []*exchange) {
	for l := range r.links {
		all = slices.AppendSeq(all, maps.Values(l.pending))
	}
	return all
}

func (r *relay) cut() {
	r.update(func() {
		r.isCut = true
		for l := range r.links {
			l.close()
		}
	})
}

func (r *relay) listenerFor(broker string) *net.TCPAddr {
	r.lock.Lock()
	defer r.lock.Unlock()
	if r.listeners[broker] == nil {
		r.listeners[broker] = must(net.Listen("tcp", "127.0.0.1:0"))
		go r.accept(r.listeners[broker], broker)
	}
	return r.listeners[broker].Addr().(*net.TCPAddr)
}

func (r *relay) redirect(host *string, port *int32) {
	if *port > 0 {
		address := r.listenerFor(net.JoinHostPort(*host, strconv.Itoa(int(*port))))
		*host, *port = address.IP.String(), int32(address.Port)
	}
}

func (r *relay) accept(listener net.Listener, broker string) {
	for {
		client, err := listener.Accept()
		if errors.Is(err, net.ErrClosed) {
			return
		}
		go r.serve(must(client, err), broker)
	}
}

func (r *relay) serve(client net.Conn, address string) {
	defer client.Close()
	var isCut bool
	if r.update(func() { isCut = r.isCut }); isCut {
		return
	}
	broker, err := net.Dial("tcp", address)
	if err != nil {
		r.report("note", fields{"text": "the relay cannot connect: " + err.Error()})
		return
	}
	l := &link{client: client, broker: broker, address: address, pending: map[int32]*exchange{}}
	r.update(func() {
		r.linksOpened++
		l.number, r.links[l] = r.linksOpened, true
	})
	go r.forwardRequests(l)
	r.forwardAnswers(l)
	r.update(func() { delete(r.links, l) })
}

func (r *relay) forwardRequests(l *link) {
	defer l.close()
	for input := bufio.NewReader(l.client); ; {
		frame, err := readFrame(input)
		if err != nil {
			return
		}
		started := r.observeRequest(l, frame)
		if r.cutsAtFirstRead && (started.key == kmsg.ListOffsets || started.key == kmsg.Fetch) {
			r.cut()
			r.report("cut", fields{})
		}
		if !r.admit(l, started) || writeFrame(l.broker, frame) != nil {
			return
		}
	}
}

// Waits until the request may pass. It returns false if the connections were cut.
func (r *relay) admit(l *link, started *exchange) bool {
	r.lock.Lock()
	defer r.lock.Unlock()
	for !r.isCut && (r.isStalled || r.dropsCommits && started.key == kmsg.OffsetCommit) {
		r.changed.Wait()
	}
	started.sent = time.Now()
	l.pending[started.correlation] = started
	return !r.isCut
}

func (r *relay) forwardAnswers(l *link) {
	defer l.close()
	for input := bufio.NewReader(l.broker); ; {
		frame, err := readFrame(input)
		if err != nil {
			return
		}
		correlation := int32(binary.BigEndian.Uint32(frame))
		var answered *exchange
		r.update(func() { answered = l.pending[correlation] })
		if writeFrame(l.client, r.observeAnswer(l, answered, frame)) != nil {
			return
		}
		r.update(func() { delete(l.pending, correlation) })
	}
}

func (l *link) close() {
	l.client.Close()
	l.broker.Close()
}

func readFrame(input io.Reader) ([]byte, error) {
	var size uint32
	if err := binary.Read(input, binary.BigEndian, &size); err != nil {
		return nil, err
	}
	frame := make([]byte, size)
	_, err := io.ReadFull(input, frame)
	return frame, err
}

func writeFrame(output io.Writer, frame []byte) error {
	_, err := output.Write(append(binary.BigEndian.AppendUint32(nil, uint32(len(frame))), frame...))
	return err
}
