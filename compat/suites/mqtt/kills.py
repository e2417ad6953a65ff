"""paho-mqtt publishes and receives a stream of numbers, while SIGKILL hits the broker."""
import threading
import time
from collections.abc import Callable

from brokers import Broker
from with_paho import new_client, start

KILLS, MESSAGES_PER_KILL = 5, 400


def wait(condition: Callable[[], bool], what: str) -> None:
    deadline = time.monotonic() + 30
    while not condition():
        assert time.monotonic() < deadline, f"waited 30 s for {what}"
        time.sleep(0.01)


def stream(broker: Broker, version: int, qos: int, topic: str) -> None:
    sent = [str(number) for number in range(KILLS * MESSAGES_PER_KILL)]
    received: list[str] = []
    acknowledged = 0
    killed = threading.Semaphore(0)
    is_up = threading.Event()
    is_up.set()

    def on_acknowledgement(*_: object) -> None:
        # The kill comes from the publisher's own thread, so it always finds messages in flight.
        nonlocal acknowledged
        acknowledged += 1
        if acknowledged % MESSAGES_PER_KILL == MESSAGES_PER_KILL // 2:
            is_up.clear()
            broker.kill()
            killed.release()

    publisher, subscriber = new_client(topic + "pub", version, keep=True), new_client(topic + "sub", version, keep=True)
    publisher.on_publish = on_acknowledgement
    # After a failed attempt to connect, paho forgets which messages it has released, and publishes them as new ones.
    publisher.on_pre_connect = lambda *_: is_up.wait(30)
    subscriber.on_message = lambda _client, _data, message: received.append(message.payload.decode())
    try:
        for client, filters in ((subscriber, [topic]), (publisher, [])):
            client.reconnect_delay_set(0.05, 0.05)
            start(client, broker.ports.open, True, filters, qos)
        for offset in range(0, len(sent), MESSAGES_PER_KILL):
            for payload in sent[offset:offset + MESSAGES_PER_KILL]:
                publisher.publish(topic, payload, qos)
            assert killed.acquire(timeout=30), f"the stream stopped after {acknowledged} acknowledgements"
            broker.start()
            is_up.set()
            # Between its CONNECT and the answer, paho sends a new message at once, ahead of those that it must send again.
            wait(lambda: acknowledged == offset + MESSAGES_PER_KILL, "the acknowledgements after a restart")
        publisher.publish(topic, "end", qos)
        wait(lambda: "end" in received, "the last message")
    finally:
        for client in (publisher, subscriber):
            client.disconnect()
            client.loop_stop()
    for place, got in (("the log", broker.records(topic, "%s")), ("the subscriber", received)):
        first = list(dict.fromkeys(got))
        assert first == [*sent, "end"], f"{place} lacks {len(set(sent) - set(got))} messages, or has another order"
        assert qos == 1 or got == first, f"{place} has {len(got) - len(first)} duplicates"
