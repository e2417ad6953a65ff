"""check.py CLASSPATH: runs Shop.java under load, while each broker is killed.

The transactional listener must copy each order once and in order. The other listeners must get each of their orders at least once.
"""
import re
import sys
from contextlib import closing
from signal import SIGKILL

from applications import JAVA, PARTITIONS, contents, kill_each_broker, repeating
from confluent_kafka import Producer, TopicPartition
from processes import PATIENCE_SECONDS, Process, Side, until
from topics import consumer, create, partitions

# The listener, its topic, and the last digits of the orders that it must get there.
ROUTES = [("plain", "orders", range(10)), ("retrying", "orders", range(10)), ("retrying", "orders-retry-200", [1, 2]),
          ("retrying", "orders-retry-400", [2]), ("dead", "orders-dlt", [2])]


def expected_deliveries(count: int) -> set[str]:
    return {f"{listener} {topic} {order}" for listener, topic, digits in ROUTES for order in range(count) if order % 10 in digits}


def deliveries(shop: Process) -> list[str]:
    return re.findall(r"delivered\((.*?)\)", shop.output())


def committed(side: Side, group: str) -> int:
    with closing(consumer(side, group)) as client:
        return sum(it.offset for it in client.committed([TopicPartition("orders", it) for it in range(PARTITIONS)], 10))


def check_dead_letters(side: Side, orders: list[int]) -> None:
    letters = contents(side, "orders-dlt")
    assert {int(it.value) for it in letters} == {it for it in orders if it % 10 == 2}, "the dead letters are not the failed orders"
    for letter in letters:
        headers = dict(reversed(letter.headers))  # Each attempt may add a header of the same name.
        origin = tuple(int.from_bytes(headers[f"kafka_original-{it}"], "big") for it in ("offset", "partition"))
        assert headers["kafka_original-topic"] == b"orders" and origin == divmod(int(letter.value), PARTITIONS), f"{letter.value} is from {origin}"
        assert b"cannot ship " + letter.value in headers["kafka_exception-stacktrace"], f"{letter.value} lacks its error"


def main() -> None:
    side = Side("broker", "Ottla")
    create(side, "orders", PARTITIONS, {})
    shop = Process("shop", [*JAVA, "-Xmx256m", f"-Dbrokers={side.address}", "-cp", sys.argv[1], "Shop"])
    producer = Producer({**side.client, "enable.idempotence": True})
    orders: list[int] = []

    def write() -> None:
        producer.produce("orders", b"%d" % len(orders), partition=len(orders) % PARTITIONS)
        producer.poll(0)
        orders.append(len(orders))

    def wait_for_orders(more: int = 30) -> None:
        count = len(orders) + more
        until(f"the deliveries of {count} orders", lambda: expected_deliveries(count) <= set(deliveries(shop)))
        until(f"{count} copies", lambda: len(contents(side, "copies")) >= count)

    until("the topics that Spring creates", lambda: shop.output() and ("copies", 0) in partitions(side))
    with repeating(write, 0.1):
        wait_for_orders()
        kill_each_broker(side, "copies", wait_for_orders)
    assert producer.flush(PATIENCE_SECONDS) == 0, "the orders were not acknowledged"
    wait_for_orders(more=0)
    for group in ("plain", "copier", "retrying"):
        until(f"the last commit of the group {group}", lambda: committed(side, group) == len(orders))
    delivered = deliveries(shop)
    shop.end(SIGKILL)

    unexpected = set(delivered) - expected_deliveries(len(orders))
    assert not unexpected, f"unexpected deliveries: {unexpected}"
    copies = [int(it.value) for it in contents(side, "copies")]
    assert copies == sorted(orders, key=lambda it: it % PARTITIONS), f"the {len(copies)} copies differ from the {len(orders)} orders"
    aborted = len(contents(side, "copies", "read_uncommitted")) - len(copies)
    assert aborted, "no transaction was rolled back"
    check_dead_letters(side, orders)
    side.stop_and_check()
    print(f"{len(orders)} orders copied exactly once, {aborted} aborted; {len(delivered) - len(set(delivered))} of {len(delivered)} other deliveries were repeats")


main()
