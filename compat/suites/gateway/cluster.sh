# Three brokers with ids far apart. In the last check, a broker and the gateway restart under a client of Kafka 0.9.
. "$(dirname "${BASH_SOURCE[0]}")/lib.sh"
own_processes; install_kcat "gateway: cluster"
read -r port _ < <(free_ports 8)

join() {  # ID PORT: a broker without a controller. Its directory exists, so start.sh does not format it.
  mkdir -p "run-$2/data"
  local meta=run-$2/data/meta.properties
  [ -f "$meta" ] || { grep -E '^(cluster.id|version)=' "run-$port/data/meta.properties"; echo "node.id=$1"; } > "$meta"
  start_kafka "$2" "node.id=$1" process.roles=broker "listeners=PLAINTEXT://127.0.0.1:$2" "controller.quorum.bootstrap.servers=127.0.0.1:$((port + 1))"
}
last_broker() { join 2000000000 $((port + 3)); }
same_gateway() { LISTEN=127.0.0.1:$((port + 4)) start_gateway cluster -b "127.0.0.1:$port"; }

start_kafka "$port"; join 1001 $((port + 2)); last_broker; same_gateway
through "three brokers: " old-go/run
through "three brokers: " old-python/run '^kafka-python 0\.9\.5'

start=$EPOCHREALTIME
old=(kcat -E -b "$addr" -t restarts -X api.version.request=false -X broker.version.fallback=0.9.0 -X reconnect.backoff.max.ms=500)
"$OTTLA" topic create restarts --partitions 6 --replication-factor 3 -b "$addr" > /dev/null
numbers() { local n=0; until [ -f enough ]; do seq $((n + 1)) $((n += 500)); sleep 0.1; done; }
numbers | tee sent | timeout 300 "${old[@]}" -P -z snappy -X acks=all 2> errors & producer=$!
"${old[@]}" -C -u -q -o beginning > received 2> /dev/null &
sleep 2; kill "$kafka"; wait "$kafka"
{ kill -KILL "$gateway"; wait "$gateway"; } 2> /dev/null
same_gateway; last_broker; touch enough; wait "$producer"
# Producers of that time are not idempotent, so records may arrive twice.
has_all() { [ -s sent ] && sort -nu received | cmp -s - sent; }
for _ in $(seq 60); do has_all && break; sleep 1; done
has_all; report "three brokers: kcat as 0.9 loses no record while a broker and the gateway restart" "$start" $? "$(wc -l sent received; tail -2 errors)"
stop_gateway cluster
