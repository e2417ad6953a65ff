# Kafka's TransactionsCommand and `ottla transaction` on a transaction that hangs in two partitions, because its id was deleted from
# state.db. With --cluster, `ottla cluster import` must abort it instead. It starts the binary that OTTLA names. Needs Java 17, Maven, kcat,
# and Python 3.9 with venv.
. "$(dirname "${BASH_SOURCE[0]}")/lib.sh"
[ -n "${OTTLA:-}" ] || skip_suite "hanging: it needs Ottla's data directory"
kafka_libs hanging; python_clients hanging; install_kcat hanging; own_directory; quiet_log4j log4j2.properties
brokers=()
trap '[ ${#brokers[@]} = 0 ] || kill -KILL "${brokers[@]}"; rm -rf "$dir"' EXIT

serve() {  # NODE COMMAND…: leaves the broker's address in addr
  local log=log-$1
  : > "$log"; "${@:2}" --listen 127.0.0.1:0 --set num.partitions=2 --set "node.id=$1" --set http.listen=off > "$log" 2>&1 & brokers+=($!)
  for _ in $(seq 300); do addr=$(sed -n 's/^ *listening on *//p' "$log"); [ -z "$addr" ] || return 0; sleep 0.1; done
  cat "$log"; exit 1
}
start() { serve 1 env -u OTTLA_SET_CLUSTER_DATABASE -u OTTLA_SET_CLUSTER_BUCKET "$OTTLA" serve --data data; }
start_cluster() { local node; for node in $(seq "$BROKER_COUNT"); do serve "$node" "$OTTLA" serve; done; }
stop() {
  local broker
  for broker in "${brokers[@]}"; do kill "$broker"; wait "$broker" || result FAIL 0 "hanging: a broker stops with code $?"; done
  brokers=()
}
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
find_hanging() { transactions find-hanging "$@" --max-transaction-timeout 0 | awk 'NR > 1 { print $1, $2, $6 }'; }
list_hanging() { "$OTTLA" transaction list --hanging -b "$addr" | awk '$2 ~ /^[0-9]+$/ { print $1, $2, $3 }'; }
abort_with_kafka() { transactions abort --topic stuck --partition 0 --start-offset 0 && committed; }
abort_with_ottla() { "$OTTLA" transaction abort --topic stuck --yes -b "$addr" > said && committed; }
remains() { find_hanging "$@" && committed; }
import() { "$OTTLA" cluster import data | sed -n 's/^note: \(.*\): aborted the open transaction of producer .*/\1/p'; }
open_in() { transactions describe-producers --topic "$1" --partition 0 | awk 'NR > 1 && $6 != "None" { print $6 }'; }  # TOPIC: first offsets

start; leave_open lost stuck; stop
# Plain SQLite writes no checksums, so the rows move into a file of format 7.
python3 -c 'import sqlite3
sqlite3.connect("edited.db").executescript("".join(sqlite3.connect("data/state.db").iterdump()) + """
  DELETE FROM transaction_partitions; DELETE FROM transactions; PRAGMA application_id = 0x4f74746c; PRAGMA user_version = 7""")' || exit 1
rm -f data/state.mark data/state.db-wal data/state.db-shm; mv edited.db data/state.db
start; leave_open known healthy
check "the broker names it in its log" "stuck 0,stuck 1" sed -nE 's/.*no transactional id.*topic="(.*)" partition=([0-9]+).*/\1 \2/p' log-1
check "it holds back consumers" "" committed
check "find-hanging finds it, and no other open one" "stuck 0 0,stuck 1 0" find_hanging --broker-id 1
check "ottla transaction list --hanging does too" "stuck 0 0,stuck 1 0" list_hanging
if is_cluster; then
  stop
  check "ottla cluster import aborts it, and the other open one" "healthy-0,healthy-1,stuck-0,stuck-1" import
  start_cluster; leave_open current healthy
  check "the cluster's consumers read past it" "0 later,1 later" committed
  check "find-hanging does not find it in the cluster" "" find_hanging --topic stuck
  check "a new transaction is open in the cluster" 3 open_in healthy       # after two records and the import's marker
  check "find-hanging does not report the new one" "" find_hanging --topic healthy
  check "ottla transaction list --hanging finds neither" "No transaction hangs." list_hanging
  stop; start_cluster
  check "it stays aborted after a restart" "0 later,1 later" remains --topic stuck
else
  check "kafka-transactions abort frees one partition" "0 later" abort_with_kafka
  check "ottla transaction abort frees the other" "0 later,1 later" abort_with_ottla
  stop; start
  check "it stays aborted after a restart" "0 later,1 later" remains --broker-id 1
fi
stop
