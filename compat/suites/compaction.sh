# Programs that depend on compacted topics, and consumers that read them (compaction/). Needs a JDK of at least 17, Maven, Python 3.9 to
# 3.11 with venv, the consumers' languages, and a broker with the settings that `run` gives this suite.
. "$(dirname "${BASH_SOURCE[0]}")/lib.sh"
needs compaction javac
kafka_libs compaction; python_clients compaction; own_directory; quiet_log4j log4j2.properties
sources=$here/compaction python=$venv/bin/python
export CACHE ADDRESS=$addr LIBS=$libs PYTHONDONTWRITEBYTECODE=1

check() {  # NAME COMMAND…: the command runs in a directory of its own, and may end with skip_suite or missing
  local name="compaction: $1" start=$EPOCHREALTIME out code; shift
  wanted "$name" || return
  out=$(cd "$(mktemp -d -p "$dir")" && cp ../log4j2.properties . && "$@" 2>&1); code=$?
  if [[ $out = SKIP* || $out = MISS* ]]; then echo "$out"; return; fi
  report "$name" "$start" $code "$out"
  [ $code != 0 ] || [ -z "$out" ] || echo "$out"
}

tester() {  # CODEC. The tool also succeeds if nothing is cleaned, so at least half of the records must be gone.
  LIMIT=240 tool -Djava.io.tmpdir="$PWD" org.apache.kafka.tools.LogCompactionTester --bootstrap-server "$addr" --messages 400000 \
    --duplicates 20 --percent-deletes 10 --compression-type "$1" --sleep 10 > said &&
    grep -q 'Data verification is completed' said && grep -E '\([5-9][0-9]\.[0-9]% reduction' said || { tail -5 said; return 1; }
}
dump() {  # CODEC
  [ -n "${BROKER_DATA:-}" ] || skip_suite "$name: BROKER_DATA does not name the broker's data directory"
  "$python" "$sources/dump.py" "$1"
}
connect() { file_connector_libs "$name"; LIBS=$libs "$python" "$sources/connect.py"; }
streams() {
  local jars=$CACHE/kafka/kafka-streams-4.4.0 why
  why=$(release_jars kafka-streams 4.4.0 "$jars") || missing "$name: $why"
  LIBS=$jars "$python" "$sources/streams.py"
}
karapace() {  # It has no package. Apache's avro replaces the fork that it asks for.
  local source=$CACHE/karapace why
  [ -d "$source" ] || why=$(GIT_TERMINAL_PROMPT=0 timeout 120 git clone -q --depth 1 --branch 3.15.0 https://github.com/Aiven-Open/karapace "$source" 2>&1) ||
    missing "$name: it cannot be cloned: $(tail -1 <<< "$why")"
  [ -f "$source/karapace/version.py" ] || why=$({ cd "$source" && python3 -m venv venv &&
    timeout 600 venv/bin/pip install -q -r <(sed 's/^avro @.*/avro==1.12.0/' requirements/requirements.txt) && python3 version.py; } 2>&1) ||
    missing "$name: its packages cannot be installed: $(tail -1 <<< "$why")"
  PYTHONPATH=$source "$python" "$sources/registry.py" "$source/venv/bin/python"
}

# Each consumer gets the address and the topic as its last arguments, and prints the values until it is killed.
consumer() {
  [ "$shape" != "removed end" ] || [ -n "${OTTLA:-}" ] || skip_suite "$name: Apache Kafka never cleans its last batch"
  "$python" "$sources/consumers.py" "$shape" "$@"
}
with_kcat() { install_kcat "$name"; consumer sh -c 'exec kcat -C -qu -o beginning -X check.crcs=true -b "$0" -t "$1"'; }
with_go() {  # LIBRARY
  local why
  why=$(timeout 600 go list -C "$sources/go" -deps . 2>&1 >/dev/null) || missing "$name: Go or its modules are missing: $(tail -1 <<< "$why")"
  go build -C "$sources/go" -buildvcs=false -o "$CACHE/compaction-go" . && consumer "$CACHE/compaction-go" "$1"
}
with_kafkajs() {
  local prefix=$CACHE/node why
  [ -d "$prefix/node_modules/kafkajs" ] || why=$(timeout 600 npm install --no-fund --no-audit --prefix "$prefix" kafkajs@2.2.4 2>&1) ||
    missing "$name: it cannot be installed: $(head -1 <<< "$why")"
  NODE_PATH=$prefix/node_modules consumer node "$sources/read.js"
}
with_java() {  # RELEASE
  local jars=$CACHE/old-java/kafka-clients-$1 classes=$dir/classes-$1 why
  why=$(release_jars kafka-clients "$1" "$jars") || missing "$name: $why"
  [ -d "$classes" ] || javac -nowarn -d "$classes" -cp "$jars/*" "$here"/old-java/{Consume,Later}.java > compiled 2>&1 || { cat compiled; return 1; }
  CLASSPATH="$classes:$jars/*" consumer sh -c 'exec java -Xmx128m -XX:TieredStopAtLevel=1 -XX:+UseSerialGC Consume "$0" "$1" "$1" 1000000'
}
with_python() {  # the name of a client in old-python/clients.py
  local why
  export PYTHONPATH=$here/old-python
  why=$("$python" "$sources/read_with.py" "$1" 2>&1) || missing "$name: $(tail -1 <<< "$why")"
  consumer "$python" "$sources/read_with.py" "$1"
}

for codec in none gzip snappy lz4 zstd; do check "LogCompactionTester, $codec" tester $codec; done
for codec in none zstd; do check "DumpLogSegments, $codec" dump $codec; done
check "Kafka Connect with an exactly-once source" connect
check "Kafka Streams restores a table" streams
check "Karapace restores its schemas" karapace
for shape in gaps "only a marker at the end" "removed end"; do
  check "kcat: $shape" with_kcat
  for library in sarama franz-go kafka-go; do check "$library: $shape" with_go $library; done
  check "kafkajs: $shape" with_kafkajs
  check "Java 4.4.0: $shape" with_java 4.4.0
  check "aiokafka: $shape" consumer "$python" "$sources/read_aiokafka.py"
  check "confluent-kafka: $shape" with_python "confluent-kafka 2.16.1"
  for release in 0.9.0.1 0.10.2.2; do check "old Java $release: $shape" with_java $release; done
  for client in "kafka-python 1.4.7"{," as 0.9"," as 0.10"} "confluent-kafka 0.11.6"{," as 0.9.0"," as 0.10.0"}; do
    check "old $client: $shape" with_python "$client"
  done
done
exit 0
