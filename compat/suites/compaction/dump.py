"""dump.py CODEC: DumpLogSegments must find the last record of each key in cleaned segments, delete horizons, and valid indexes."""
import os
import random
import re
import subprocess
import sys
import time
from pathlib import Path

from confluent_kafka import Producer
from programs import JAVA, until
from topics import CLIENT, HELD, NAME, Record, clean, configure, create, last_of_each_key, read, write

DAY_SECONDS = 86_400
FAULT = r"(?i)isvalid: false|mismatch|exception|error|not found|out of order|corrupt|truncat|invalid|not equal"


def dump(suffix: str, *options: str) -> str:
    files = ",".join(str(it.with_suffix(suffix)) for it in segments)
    command = [*JAVA, "org.apache.kafka.tools.DumpLogSegments", "--files", files, *options]
    text = subprocess.check_output(command, stderr=subprocess.STDOUT, text=True)
    assert not (fault := re.search(FAULT, text)), text[fault.start():][:300]
    return text


noise = random.Random(1)
sent = [Record(n, b"%d" % noise.randrange(6000), noise.randbytes(300).hex().encode() if n % 97 else None) for n in range(18_000)]
sent.append(Record(len(sent), b"last", NAME.encode()))
create(NAME, {**HELD, "segment.ms": "600000"})
write(Producer({**CLIENT, "compression.type": sys.argv[1], "batch.num.messages": 40, "enable.idempotence": True}), NAME, sent[:-1])
configure(NAME, HELD)
time.sleep(1)  # The last record starts a new segment.
write(Producer(CLIENT), NAME, sent[-1:])
began = time.time()
clean(NAME)
until("the cleaning of all segments", lambda: read(NAME) == last_of_each_key(sent))
ended = time.time()

data = Path(os.environ["BROKER_DATA"])
[last] = until("the last segment", lambda: [it for it in data.rglob(f"{sent[-1].offset:020}.log") if NAME.encode() in it.read_bytes()])
segments = sorted(it for it in last.parent.glob("*.log") if it < last)
found: list[Record] = []
horizons = 0
for batch in dump(".log", "--deep-iteration", "--print-data-log").split("\nbaseOffset: ")[1:]:
    fields = re.findall(r"\| offset: (\d+) .* key: (\w+)(?: payload: (\w+))?", batch)
    records = [Record(int(offset), key.encode(), value.encode() or None) for offset, key, value in fields]
    horizon = re.search(r"deleteHorizonMs: OptionalLong\[(\d+)", batch)
    assert not records or f"compresscodec: {sys.argv[1]}" in batch, batch[:350]
    if not all(it.value for it in records):
        assert horizon and began - 1 <= int(horizon[1]) / 1000 - DAY_SECONDS <= ended, f"wrong delete horizon: {batch[:350]}"
        horizons += 1
    found += records
assert found == last_of_each_key(sent)[:-1], f"the segments contain other records than a consumer gets: {len(found)}"
dump(".index", "--index-sanity-check")
assert re.search("offset: [1-9].* position: [1-9]", dump(".index")), "the offset indexes are empty"
assert re.search("timestamp: [1-9]", dump(".timeindex")), "the time indexes are empty"
print(f"{len(found)} records in {len(segments)} segments; {horizons} batches with tombstones and a delete horizon")
