"""Plays the stories of some seeds against Apache Kafka and Ottla, and prints the differences. `run` starts this program."""
import argparse
import asyncio
import hashlib
import os
import signal
import sys
import time
from collections import Counter
from collections.abc import Callable
from pathlib import Path

import brokers
from checker import Excuse, check
from drivers import Driver
from generator import generate
from outcome import Outcome
from player import TIMING, Player, Stage
from story import Story

# Raise this number when a change to the player or to a driver can change what a consumer gets. It discards Kafka's stored outcomes.
REVISION = 1
START_PAUSE_SECONDS = 0.3  # between stories, so that they do not all load their classes and create their topics at once


def main() -> int:
    parser = argparse.ArgumentParser(prog="compat/stories/run", description="Compares what consumers get from Ottla and from Apache Kafka.",
                                     allow_abbrev=False)
    parser.add_argument("--seeds", type=parse_seeds, default="1-300", help="such as 17, or 1-20,33 (default: %(default)s)")
    parser.add_argument("--cluster", action="store_true", help="use three brokers of Ottla, over Postgres and MinIO")
    parser.add_argument("--at-once", type=int, default=40, metavar="COUNT", help="the stories that run together (default: %(default)s)")
    parser.add_argument("--print", action="store_true", help="only print the stories")
    options = parser.parse_args()
    stories = {seed: generate(seed) for seed in options.seeds}
    if options.print:
        print(*(f"story {seed}\n{story}" for seed, story in stories.items()), sep="\n")
        return 0
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(130))
    run = Run(stories, options.at_once)
    run.ask_kafka()
    run.ask_ottla(options.cluster)
    return run.summarise()


def parse_seeds(text: str) -> list[int]:
    ranges = [it.split("-") for it in text.split(",")]
    seeds = [seed for it in ranges for seed in range(int(it[0]), int(it[-1]) + 1)]
    if not seeds:
        raise ValueError(text)
    return seeds


class Run:
    def __init__(self, stories: dict[int, Story], at_once: int) -> None:
        self.stories, self.at_once = stories, at_once
        self.work, self.cache = Path(os.environ["WORK"]), Path(os.environ["CACHE"])
        self.kafka: dict[int, Outcome] = {}
        self.failed: list[int] = []
        self.excuses = Counter[Excuse]()
        self.records = self.further = 0

    def ask_kafka(self) -> None:
        self.kafka = {seed: Outcome.from_json(path.read_text()) for seed in self.stories if (path := self.stored(seed)).exists()}
        if seeds := [it for it in self.stories if it not in self.kafka]:
            logs = self.logs("kafka")
            with brokers.apache_kafka(logs) as address:
                asyncio.run(self.play("Apache Kafka", address, logs, seeds, self.store))

    def ask_ottla(self, is_cluster: bool) -> None:
        logs = self.logs("cluster" if is_cluster else "ottla")
        with brokers.ottla(self.work, logs, is_cluster) as address:
            asyncio.run(self.play("Ottla", address, logs, list(self.stories), self.judge))

    def summarise(self) -> int:
        print(f"# The groups got {self.records} records from Kafka, and {self.further} further ones from Ottla.")
        for excuse, count in self.excuses.items():
            print(f"# {count} stories have a known exception: {excuse.value}.")
        print(f"{len(self.stories) - len(self.failed)} stories passed, and {len(self.failed)} failed.")
        if self.failed:
            print(f"To repeat them: --seeds {','.join(map(str, sorted(self.failed)))}. The requests are in {self.cache}/logs/stories/.")
        return 1 if self.failed else 0

    def store(self, seed: int, outcome: Outcome, _: float) -> None:
        self.kafka[seed] = outcome
        if outcome.unfinished:
            print(f"# story {seed} on Apache Kafka: {outcome.unfinished}", flush=True)
            return
        path = self.stored(seed)
        path.parent.mkdir(parents=True, exist_ok=True)
        (part := path.with_suffix(f".{os.getpid()}")).write_text(outcome.to_json())
        part.replace(path)

    def judge(self, seed: int, outcome: Outcome, seconds: float) -> None:
        story, kafka = self.stories[seed], self.kafka[seed]
        verdict = check(story, kafka, outcome)
        self.excuses.update(verdict.excuses)
        self.records += sum(len({it.record for it in deliveries}) for deliveries in kafka.deliveries.values())
        self.further += verdict.further
        print(f"{'FAIL' if verdict.problems else 'PASS'} {seconds:.2f} story {seed}", flush=True)
        if verdict.problems:
            self.failed.append(seed)
            print(story, *(f"    ! {it}" for it in verdict.problems), sep="\n", flush=True)

    async def play(self, broker: str, address: str, logs: Path, seeds: list[int], finish: Callable[[int, Outcome, float], None]) -> None:
        print(f"# {len(seeds)} stories on {broker}", flush=True)
        began, stage, places = time.monotonic(), Stage(address), asyncio.Semaphore(self.at_once)

        async def play_one(seed: int) -> None:
            player = Player(stage, self.stories[seed], f"story-{seed}")
            outcome = await player.play()
            (logs / f"story-{seed}").write_text("".join(player.lines))
            finish(seed, outcome, time.monotonic() - player.began)
            places.release()

        try:
            for path in self.work.glob("*.command"):
                stage.drivers[path.stem] = await Driver.start(path.stem, path.read_text().splitlines(), logs / path.stem, stage.listeners)
            async with asyncio.TaskGroup() as tasks:
                for seed in seeds:
                    await places.acquire()
                    tasks.create_task(play_one(seed))
                    await asyncio.sleep(START_PAUSE_SECONDS)
        finally:
            for driver in stage.drivers.values():
                await driver.end()
        print(f"# {broker} took {time.monotonic() - began:.0f} s", flush=True)

    def stored(self, seed: int) -> Path:
        """The file for Kafka's outcome. Its name covers the story and the versions of Kafka and of the clients."""
        key = repr((REVISION, self.stories[seed], TIMING, (self.work / "versions").read_text()))
        return self.cache / "stories/kafka" / f"{hashlib.sha256(key.encode()).hexdigest()[:32]}.json"

    def logs(self, name: str) -> Path:
        """The directory keeps the requests of earlier runs, because a stored outcome of Kafka has no newer ones."""
        directory = self.cache / "logs/stories" / name
        directory.mkdir(parents=True, exist_ok=True)
        for log in directory.glob("broker*"):
            log.unlink()
        return directory


if __name__ == "__main__":
    sys.exit(main())
