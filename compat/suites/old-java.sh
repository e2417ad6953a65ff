# Java programs over Kafka's clients from 0.8.2 to 2.4 (old-java/), the console tools of Kafka 0.8.1 and 2.4 that need no ZooKeeper,
# and today's client on the other side of some. Needs a JDK of at least 17, Maven, and Kafka's jars.
. "$(dirname "${BASH_SOURCE[0]}")/lib.sh"
needs old-java javac
kafka_libs old-java; own_directory; quiet_log4j log4j2.properties
jars=$CACHE/old-java t=old-java-$(date +%s)
producers=(0.8.2.2 0.9.0.1 0.10.0.1 0.10.2.2 0.11.0.3 1.1.1 2.0.1 2.4.1) consumers=("${producers[@]:1}")  # 0.8.2 has no consumer

check() {  # NAME COMMAND…
  local name="old-java: $1" start=$EPOCHREALTIME out code; shift
  wanted "$name" || return
  : > unfetched; out=$("$@" 2>&1); code=$?
  if [ -s unfetched ]; then result MISS 0 "$name: $(cat unfetched)"; else report "$name" "$start" $code "$out"; fi
}

# Releases and their programs
fetch() { release_jars "$1" "$2" "$jars/$1-$2" >> unfetched; }  # ARTIFACT RELEASE
client() {  # RELEASE CLASS ARGUMENT…: Produce or Consume, over the clients of a release or of today
  local release=$1 path="$libs/*" classes=$jars/programs-$1 sources=(Produce Consume Later); shift
  [ "$release" = today ] || { fetch kafka-clients "$release" || return; path="$jars/kafka-clients-$release/*"; }
  if [ ! -d "$classes" ] || [ -n "$(find "$here/old-java" -newer "$classes")" ]; then
    [ "$release" != 0.8.2.2 ] || sources=(Produce Later)
    rm -rf "$classes"; quick_javac -nowarn -d "$classes" -cp "$path" $(printf "$here/old-java/%s.java " "${sources[@]}") || return
  fi
  tool -cp "$classes:$path" -Dorg.slf4j.simpleLogger.defaultLogLevel=warn "$@"
}
old_tool() {  # ARTIFACT RELEASE CLASS ARGUMENT…
  fetch "$1" "$2" && libs=$jars/$1-$2 tool -Dorg.slf4j.simpleLogger.defaultLogLevel=warn "${@:3}"
}

# A file for each topic has the records sent to it: PARTITION OFFSET KEY VALUE TIMESTAMP HEADER
produce() {  # RELEASE TOPIC CODEC [COUNT]
  local out; out=$(seq "${4:-40}" | sed "s/^/$3-/" | client "$1" Produce "$addr" "$2" "$3") || { echo "$out"; return 1; }
  grep -E '^[0-9]+ [0-9]+ key-of-' <<< "$out" | tee last >> "$2"
  [ "$(wc -l < last)" = "${4:-40}" ] || { echo "$out"; return 1; }
}
fields() { case $1 in 0.[89].*) echo 4;; 0.10.*) echo 5;; *) echo 6;; esac; }  # RELEASE: how many it prints of a record
same() {  # SENT PRODUCER READ CONSUMER: whether two files have the same records, as far as both releases tell
  local n=$(( $(fields "$2") < $(fields "$4") ? $(fields "$2") : $(fields "$4") ))
  diff <(cut -d' ' -f1-$n "$1" | sort) <(grep -E '^[0-9]+ [0-9]+ key-of-' "$3" | cut -d' ' -f1-$n | sort) | head -5; return "${PIPESTATUS[0]}"
}
consume() {  # RELEASE TOPIC PRODUCER [GROUP SENT FETCH-BYTES]: reads what was sent to the topic
  local sent=${5:-$2}
  [ -s "$sent" ] || { echo "nothing was sent"; return 1; }
  client "$1" Consume "$addr" "$2" "${4:-$2-$1}" "$(wc -l < "$sent")" "${@:6}" > read || { tail -5 read; return 1; }
  same "$sent" "$3" read "$1"
}

for release in "${producers[@]}"; do
  for codec in none gzip snappy lz4; do check "$release: producer, $codec" produce "$release" "$t-$release" $codec; done
  [ "$release" = 0.8.2.2 ] || check "$release: consumer" consume "$release" "$t-$release" "$release"
  check "$release: producer, today's consumer" consume today "$t-$release" "$release"
done

# Today's producer, which sends headers, and old consumers
todays() { for codec in none gzip snappy lz4; do produce today "$t-today" $codec || return; done; }
check "today's producer, each codec" todays
for release in "${consumers[@]}"; do check "today's producer, $release: consumer" consume "$release" "$t-today" today; done
check "today's producer, zstd" produce today "$t-zstd" zstd
for release in "${consumers[@]}"; do check "today's producer, zstd, $release: consumer" consume "$release" "$t-zstd" today; done

# Formats 0 and 1 have no control batches. Their consumers get aborted records too, like others with read_uncommitted.
transact() { seq 24 | tool "$here/Transact.java" "$addr" "$t-txn" 1 > "$t-txn" || { tail -5 "$t-txn"; return 1; }; }
check "transactions: today's producers" transact
for release in 0.9.0.1 0.10.0.1 0.10.2.2; do
  check "transactions: $release: consumer passes control batches" consume "$release" "$t-txn" today
  check "transactions: $release: consumer passes more control batches than fit into a fetch" \
    consume "$release" "$t-txn" today "$t-small-$release" "$t-txn" 300
done

# One group
in_turn() {  # each member finds the new records alone, which one of the other generation has sent
  local before=today release
  for release in 0.9.0.1 today 0.10.0.1 today 2.4.1 0.11.0.3 today; do
    produce "$before" "$t-turn" snappy 20 && consume "$release" "$t-turn" "$before" "$t-turn" last || { echo "$release after $before"; return 1; }
    before=$release
  done
}
at_once() {  # RELEASE: a member of it and one of today have two partitions each
  local topic=$t-once-$1 member pids=() i
  produce "$1" "$topic" none 4 && consume "$1" "$topic" "$1" "$topic" || return
  for member in "$1" today; do client "$member" Consume "$addr" "$topic" "$topic" 20 > "once-$member" & pids+=($!); done
  for i in $(seq 100); do [ "$(tail -qn1 "once-$1" once-today)" = $'assigned 2\nassigned 2' ] && break; sleep 0.2; done
  produce today "$topic" none
  wait "${pids[@]}"; cat "once-$1" once-today > read; same last today read "$1"
}
check "one group, old and today's members in turn" in_turn
for release in 0.9.0.1 0.10.2.2 2.4.1; do check "$release: one group, with today's member" at_once "$release"; done

# The tools: those of 0.8.1 have clients in Scala
works() {  # PATTERN COMMAND…: its output matches the (extended) pattern
  local out; out=$("${@:2}"); grep -qzE -- "$1" <<< "$out" || { grep -v SLF4J <<< "$out"; return 1; }
}
old() { old_tool kafka_2.10 0.8.1.1 "$@"; }
old_produce() {  # OPTION…
  seq 10 | old kafka.producer.ConsoleProducer --broker-list "$addr" --topic "$t-0.8.1" --sync --request-required-acks 1 "$@" > said
  ! grep -m1 -E 'ERROR|Exception' said
}
old_read() {
  local p; for p in 0 1 2 3; do
    old kafka.tools.SimpleConsumerShell --broker-list "$addr" --topic "$t-0.8.1" --partition $p --offset -2 --no-wait-at-logend
  done > read
  diff <(printf '%s\n' {1..10} {1..10} | sort) <(grep -E '^[0-9]+$' read | sort) || { tail -5 read; return 1; }
}
check "0.8.1 tools: console producer" old_produce
check "0.8.1 tools: console producer, gzip" old_produce --compress
check "0.8.1 tools: get offsets" works "$t-0.8.1:[0-3]:(10|20)" old kafka.tools.GetOffsetShell --broker-list "$addr" --topic "$t-0.8.1" --time -1
check "0.8.1 tools: simple consumer" old_read

b=(--bootstrap-server "$addr")
later() { old_tool kafka_2.12 2.4.1 "$@"; }
topic() { later kafka.admin.TopicCommand "${b[@]}" "$@"; }
groups() { later kafka.admin.ConsumerGroupCommand "${b[@]}" "$@"; }
reader() { later kafka.tools.ConsoleConsumer "${b[@]}" --topic "$t-2.4" --timeout-ms 20000 "$@"; }
writer() { seq 100 | later kafka.tools.ConsoleProducer --broker-list "$addr" --topic "$t-2.4" "$@"; }
delete_topic() { topic --delete --topic "$t-2.4" && ! topic --list | grep -x "$t-2.4"; }
check "2.4 tools: topics: create" topic --create --topic "$t-2.4" --partitions 1 --config retention.ms=3600000
check "2.4 tools: topics: list" works "$t-2.4" topic --list
check "2.4 tools: topics: describe" works "PartitionCount: 1.*retention.ms=3600000.*Leader: [0-9]+" topic --describe --topic "$t-2.4"
check "2.4 tools: console producer" writer
check "2.4 tools: console producer, lz4" writer --compression-codec lz4
check "2.4 tools: console consumer: group" works 'Processed a total of 200 messages' reader --from-beginning --max-messages 200 --group "$t-2.4"
check "2.4 tools: console consumer: partition" works '100.*Processed a total of 101 messages' reader --partition 0 --offset 99 --max-messages 101
check "2.4 tools: consumer groups: list" works "$t-2.4" groups --list
check "2.4 tools: consumer groups: describe" works "$t-2.4 +$t-2.4 +0 +200 +200 +0" groups --describe --group "$t-2.4"
check "2.4 tools: consumer groups: reset offsets" works "$t-2.4 +$t-2.4 +0 +0" groups --reset-offsets --group "$t-2.4" --topic "$t-2.4" --to-earliest --execute
check "2.4 tools: consumer groups: delete" works 'was successful' groups --delete --group "$t-2.4"
check "2.4 tools: get offsets" works "$t-2.4:0:200" later kafka.tools.GetOffsetShell --broker-list "$addr" --topic "$t-2.4"
check "2.4 tools: topics: delete" delete_topic
exit 0
