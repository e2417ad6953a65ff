"""The cases. Records with the label `history` are older than the group, so a consumer that starts at the end must never get them."""
import time
from collections.abc import Callable
from typing import NamedTuple

from launcher import until
from trial import PATIENCE_SECONDS, Member, Trial

QUICK_METADATA = "refresh=1000"                                             # the defaults are five or ten minutes
Steps = Callable[..., None]                                                 # takes the trial, and perhaps optional arguments


class Case(NamedTuple):
    name: str
    run: Steps
    with_default_id: bool
    libraries: tuple[str, ...]                                              # empty for all


CASES: list[Case] = []


def case(name: str, *libraries: str, with_default_id: bool = False) -> Callable[[Steps], Steps]:
    def add(run: Steps) -> Steps:
        CASES.append(Case(name, run, with_default_id, libraries))
        return run

    return add


def begin(trial: Trial, *options: str) -> Member:
    """A new group's member that has read one record. Each partition has an older record, so partition 0 ends at offset 2."""
    trial.broker.create(trial.topic)
    trial.write("history", 1, 1, 1)
    member = trial.start(*options).wait_until_ready(trial.topic)
    member.gets(trial.write("first", 1))
    return member


def overtake(trial: Trial) -> dict[str, int]:
    """Leaves a stopped group below the first record of partition 0. Returns the records that remain, which end at offset 103."""
    begin(trial).stop()
    trial.write("lost", 1)
    remaining = trial.write("kept", 100)
    trial.broker.delete_records(trial.topic, 3)
    return remaining


def read_and_commit(trial: Trial, topic: str, members: dict[str, Member]) -> None:
    """Brings each group to the offsets 60, 5 and 5 of an empty topic."""
    for member in members.values():
        member.wait_until_ready(topic)
    old = trial.broker.write(topic, f"old-{topic}", [60, 5, 5])
    for group, member in members.items():
        member.gets(old)
        member.wait(lambda: trial.broker.committed(group, topic) == {0: 60, 1: 5, 2: 5}, lambda: "has not committed")


def refill(trial: Trial, topic: str, value: bytes = b"") -> dict[str, int]:
    """Makes the partitions of a recreated topic shorter than, longer than and as long as those of `read_and_commit`."""
    new = trial.broker.write(topic, f"new-{topic}", [8], value) | trial.broker.write(topic, f"new-{topic}", [0, 60, 5])
    assert [new[f"new-{topic}-{it}-0"] for it in range(3)] == [0, 0, 0], "the recreated topic does not begin at offset 0"
    return new


# A consumer with default settings gets each record that exists.

@case("the offsets expire while the records remain")
def offsets_expire(trial: Trial) -> None:
    begin(trial).stop()
    unread = trial.write("unread", 100)
    # This younger group has read everything. So the retention of both groups is over when its offset is gone.
    broker, idle = trial.broker, trial.group + "-idle"
    broker.create(idle)
    broker.commit(idle, idle, 0)
    until("the offset of an idle group to expire", lambda: not broker.committed(idle, idle), 60 + PATIENCE_SECONDS, pause_seconds=1)
    trial.start().gets(unread)


@case("partitions are added while it is stopped", with_default_id=True)
def added_while_stopped(trial: Trial) -> None:
    begin(trial).stop()
    trial.broker.grow(trial.topic, 5)
    unread = trial.write("unread", 20, 0, 0, 20, 20)
    trial.start().gets(unread)


# KafkaJS notices new partitions only at a rebalance.
@case("partitions are added while it runs", "librdkafka", "Java", "sarama", with_default_id=True)
def added_while_running(trial: Trial) -> None:
    member = begin(trial, QUICK_METADATA)
    with member.frozen():
        trial.broker.grow(trial.topic, 5)
        unread = trial.write("unread", 20, 0, 0, 20, 20)
    member.gets(unread)


@case("it restarts, and two partitions had been quiet", with_default_id=True)
def quiet_partitions(trial: Trial) -> None:
    begin(trial).stop()
    unread = trial.write("unread", 20, 20, 20)
    trial.start().gets(unread)


@case("it restarts, and two partitions had been empty")
def empty_partitions(trial: Trial) -> None:
    trial.broker.create(trial.topic)
    member = trial.start().wait_until_ready(trial.topic)
    member.gets(trial.write("first", 1))
    member.stop()
    unread = trial.write("unread", 20, 20, 20)
    trial.start().gets(unread)


@case("it subscribes before its topic exists", with_default_id=True)
def missing_topic(trial: Trial, *options: str) -> None:
    member = trial.start(QUICK_METADATA, "slow=yes", *options)

    def has_subscribed() -> bool:
        if trial.client.library in ("sarama", "KafkaJS"):
            return trial.broker.exists(trial.topic)                         # they create it before they join
        # librdkafka's classic protocol reports the missing topic, and does not join.
        return trial.broker.has_members(trial.group) or any("UNKNOWN_TOPIC" in it for it in member.printed("error"))

    member.wait(has_subscribed, lambda: "has not subscribed")
    with member.frozen():
        trial.broker.create(trial.topic)
        unread = trial.write("unread", 10, 5, 5)
    member.gets(unread)


@case("it subscribes before its topic exists, and may not create it", "Java")
def missing_topic_not_created(trial: Trial) -> None:
    missing_topic(trial, "create=no")


@case("retention deletes one unread record, and 100 remain", with_default_id=True)
def retention(trial: Trial) -> None:
    broker, topic, eight_days_ago = trial.broker, trial.topic, int(time.time() - 8 * 86400) * 1000
    broker.create(topic, {"retention.ms": "-1"})
    member = trial.start().wait_until_ready(topic)
    member.gets(broker.write(topic, "first", [1], timestamp=eight_days_ago))
    member.stop()
    broker.write(topic, "lost", [1], timestamp=eight_days_ago)
    broker.set(topic, "retention.ms", "604800000")
    until("retention to delete the records", lambda: broker.first_offset(topic) == 2, PATIENCE_SECONDS)
    remaining = trial.write("kept", 100)
    trial.start().gets(remaining)


@case("two of its topics are recreated, one after the other", with_default_id=True)
def two_recreated(trial: Trial) -> None:
    topics = [trial.topic, trial.topic + "-second"]
    for topic in topics:
        trial.broker.create(topic)
    member = trial.start(topics=topics)
    for topic in topics:
        read_and_commit(trial, topic, {trial.group: member})
    for topic in topics:
        trial.broker.recreate(topic)
    member.gets(refill(trial, topics[1]) | refill(trial, topics[0]))


@case("its topic is recreated while it runs, and begins at offset 0", with_default_id=True)
def recreated_while_running(trial: Trial, groups: int = 1) -> None:
    trial.broker.create(trial.topic)
    members = {group: trial.start(group=group) for group in (f"{trial.group}.{it}" for it in range(groups))}
    read_and_commit(trial, trial.topic, members)
    trial.broker.recreate(trial.topic)
    new = refill(trial, trial.topic, bytes(600_000))                        # large records need several fetches
    for member in members.values():
        member.gets(new)


# librdkafka's reset races with its next join, so few groups meet the worst order.
@case("a topic of 20 groups is recreated", "librdkafka")
def recreated_under_many(trial: Trial) -> None:
    recreated_while_running(trial, 20)


@case("its topic is recreated and filled between two of its requests")
def recreated_at_once(trial: Trial) -> None:
    trial.broker.create(trial.topic)
    member = trial.start()
    read_and_commit(trial, trial.topic, {trial.group: member})
    with member.frozen():
        trial.broker.recreate(trial.topic)
        new = refill(trial, trial.topic)
    member.gets(new)


@case("its topic is recreated while it is stopped")
def recreated_while_stopped(trial: Trial) -> None:
    begin(trial).stop()
    trial.broker.recreate(trial.topic)
    new = refill(trial, trial.topic)
    trial.start().gets(new)


# These cases end as they do with Apache Kafka.

@case("as in Kafka: without commits, it tails from the end after each start")
def never_commits(trial: Trial) -> None:
    trial.broker.create(trial.topic)
    for start in range(3):
        member = trial.start("commit=no").wait_until_ready(trial.topic)
        new = trial.write(f"start{start}", 1, 1, 1)
        member.gets(new)
        member.stop()
        assert set(member.printed("record")) == set(new), f"start {start + 1} got {member.printed('record')}"
        trial.write("history", 1, 1, 1)


@case("as in Kafka: earliest skips nothing")
def earliest(trial: Trial) -> None:
    trial.broker.create(trial.topic)
    old = trial.write("old", 2, 2, 0)
    member = trial.start("reset=earliest")
    member.gets(old)
    member.stop()
    trial.broker.grow(trial.topic, 4)
    trial.write("lost", 1)
    unread = trial.write("unread", 20, 20, 20, 20)
    trial.broker.delete_records(trial.topic, 3)
    trial.start("reset=earliest").gets(unread)


# The other libraries have no such setting.
@case("as in Kafka: none gets its error without a commit", "librdkafka", "Java")
def none_without_commit(trial: Trial) -> None:
    trial.broker.create(trial.topic)
    trial.write("history", 1, 1, 0)
    fails_to_reset(trial, "NoOffsetForPartition", "no previously committed offset")


@case("as in Kafka: none gets its error after lost records", "librdkafka", "Java")
def none_after_loss(trial: Trial) -> None:
    trial.broker.create(trial.topic)
    member = trial.start().wait_until_ready(trial.topic)
    member.gets(trial.write("first", 1, 1, 1))
    member.stop()
    trial.write("unread", 10)
    trial.broker.delete_records(trial.topic, 2)
    fails_to_reset(trial, "OffsetOutOfRange", "Offset out of range")


def fails_to_reset(trial: Trial, *errors: str) -> None:
    member = trial.start("reset=none")
    member.wait(lambda: any(it in line for it in errors for line in member.printed("error")), lambda: f"has reported none of {errors}")
    member.stop()
    member.got_none("")


@case("as in Kafka: a seek beyond the end resets to the end")
def seek_beyond_the_end(trial: Trial) -> None:
    member = begin(trial)
    member.seek_beyond_the_end()

    def reads_on() -> bool:
        trial.write("later", 1)
        time.sleep(0.5)
        return any(it.startswith("later") for it in member.printed("record"))

    member.wait(reads_on, lambda: "has not read on")
    member.got_none("history")
    assert member.printed("record").count("first-0-0") == 1, "the consumer has gone back"


@case("as in Kafka: lag monitors see true ends during a reset")
def true_ends(trial: Trial) -> None:
    remaining = overtake(trial)
    monitor = trial.start("join=no", "ends=yes", group=trial.group + ".monitor")
    monitor.wait(lambda: monitor.printed("end"), lambda: "has found no end")
    member = trial.start("ends=yes")
    member.gets(remaining)
    # A member's own request cannot always be told from its reset. The one that is pending now may be older than the fetch.
    earlier = len(member.printed("end")) + 1
    member.wait(lambda: member.printed("end")[earlier:], lambda: "has found no end")
    ends = {*monitor.printed("end"), *member.printed("end")[0 if trial.client.library == "librdkafka" else earlier:]}
    assert ends == {"103"}, f"the ends were {sorted(ends)}, not 103"
