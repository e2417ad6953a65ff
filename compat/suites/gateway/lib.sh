# Starts Apache Kafka and gateways on 127.0.0.1. Their logs are in $CACHE/logs/.
. "$(dirname "${BASH_SOURCE[0]}")/../lib.sh" none
mkdir -p "$CACHE/logs"

# A working directory that is gone at the end, like all processes that this shell has started.
own_processes() {
  own_directory
  trap 'exec 2>/dev/null; kill -KILL $(jobs -p); wait; rm -rf "$dir"' EXIT
  trap 'exit 130' INT TERM
}

await() {  # PROCESS LOG COMMAND…: repeats the command until it succeeds, unless the process ends
  for _ in $(seq 600); do
    "${@:3}" >/dev/null 2>&1 && return
    kill -0 "$1" 2>/dev/null || break
    sleep 0.3
  done
  tail -5 "$2"; exit 1
}

start_kafka() {  # PORT SETTING…: leaves its process in $kafka
  local log=$CACHE/logs/gateway-kafka-$1.broker
  STAY=1 HEAP=512M LIBS=$CACHE/kafka/libs-$KAFKA_VERSION JDK_JAVA_OPTIONS=-XX:TieredStopAtLevel=1 \
    "$here/../kafka/start.sh" "$dir" "$@" offsets.topic.num.partitions=6 > "$log" 2>&1 &
  kafka=$!
  await "$kafka" "$log" "$OTTLA" topic list -b "127.0.0.1:$1"
}

start_gateway() {  # NAME FLAG…: leaves its process in $gateway and its address in $addr. LISTEN sets the address.
  local log=$CACHE/logs/gateway-$1.log
  : > "$log"
  launch "$log" gateway --listen "${LISTEN:-127.0.0.1:0}" --broker-ports 3 "${@:2}" || { tail -5 "$log"; exit 1; }
  gateway=$launched
}

stop_gateway() {  # NAME
  local log=$CACHE/logs/gateway-$1.log start=$EPOCHREALTIME
  kill "$gateway" && wait "$gateway" && ! grep -q 'panicked at' "$log"
  report "gateway: $1: it stops in order" "$start" $? "$(tail -3 "$log")"
}

through() {  # PREFIX SCRIPT [ONLY]: runs the script of a suite against the last gateway, and puts the prefix before the names of its checks
  { ONLY=${3:-} OTTLA='' bash "$here/$2" "$addr" || result FAIL 0 "$2 ended with code $?"; } | sed -uE "s/^(PASS|FAIL|SKIP|MISS) +[0-9.]+ /&$1/"
}
