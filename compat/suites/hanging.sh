# Kafka's TransactionsCommand and `ottla transaction` on a transaction that hangs in two partitions, because its id was deleted from
# state.db. It starts the binary that OTTLA names. Needs Java 17, Maven, kcat, and Python 3.9 with venv.
. "$(dirname "${BASH_SOURCE[0]}")/lib.sh"
[ -n "${OTTLA:-}" ] || skip_suite "hanging: it needs Ottla's data directory"
kafka_libs hanging; python_clients hanging; install_kcat hanging; own_directory; quiet_log4j log4j2.properties
broker=
trap '[ -z "$broker" ] || kill -KILL $broker; rm -rf "$dir"' EXIT

start() {
  : > log; "$OTTLA" serve --data data --listen 127.0.0.1:0 --set num.partitions=2 --set node.id=1 > log 2>&1 & broker=$!
  for _ in $(seq 300); do addr=$(sed -n 's/^ *listening on *//p' log); [ -z "$addr" ] || return 0; sleep 0.1; done
  cat log; exit 1
}
stop() { kill $broker; wait $broker; broker=; }
leave_open() {  # ID TOPIC: a record in a transaction, and then one outside of it, in each partition
  "$venv/bin/python" - "$addr" "$@" <<'END' || exit 1
import sys
from confluent_kafka import Producer
address, name, topic = sys.argv[1:]
settings = {"bootstrap.servers": address, "log_level": 0}
transactional = Producer({**settings, "transactional.id": name, "transaction.timeout.ms": 900_000})
transactional.init_transactions(60)
transactional.begin_transaction()
for producer, value in (transactional, "open"), (Producer(settings), "later"):
    for partition in 0, 1:
        producer.produce(topic, value, partition=partition)
    assert producer.flush(60) == 0
END
}
check() {  # NAME EXPECTED COMMAND…: each check builds on those before, so all commands run
  local name="hanging: $1" start=$EPOCHREALTIME out code
  out=$(set -o pipefail; "${@:3}" 2>&1 | sort | paste -sd,) && [ "$out" = "$2" ]; code=$?
  ! wanted "$name" || report "$name" "$start" $code "$out"
}
transactions() { tool org.apache.kafka.tools.TransactionsCommand --bootstrap-server "$addr" "$@"; }
committed() { timeout 30 kcat -b "$addr" -C -qe -t stuck -X isolation.level=read_committed -f '%p %s\n'; }
find_hanging() { transactions find-hanging --broker-id 1 --max-transaction-timeout 0 | awk 'NR > 1 { print $1, $2, $6 }'; }
list_hanging() { "$OTTLA" transaction list --hanging -b "$addr" | awk '$2 ~ /^[0-9]+$/ { print $1, $2, $3 }'; }
abort_with_kafka() { transactions abort --topic stuck --partition 0 --start-offset 0 && committed; }
abort_with_ottla() { "$OTTLA" transaction abort --topic stuck --yes -b "$addr" > said && committed; }
remains() { find_hanging && committed; }

start; leave_open lost stuck; stop
python3 -c 'import sqlite3; sqlite3.connect("data/state.db").executescript("DELETE FROM transaction_partitions; DELETE FROM transactions")' || exit 1
start; leave_open known healthy
check "the broker names it in its log" "stuck 0,stuck 1" sed -nE 's/.*no transactional id.*topic="(.*)" partition=([0-9]+).*/\1 \2/p' log
check "it holds back consumers" "" committed
check "find-hanging finds it, and no other open one" "stuck 0 0,stuck 1 0" find_hanging
check "ottla transaction list --hanging does too" "stuck 0 0,stuck 1 0" list_hanging
check "kafka-transactions abort frees one partition" "0 later" abort_with_kafka
check "ottla transaction abort frees the other" "0 later,1 later" abort_with_ottla
stop; start
check "it stays aborted after a restart" "0 later,1 later" remains
stop
