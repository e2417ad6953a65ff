# `ottla mirror` between Ottla and Apache Kafka while all three are killed, and consumers that read its gaps (mirror/). It starts brokers
# itself. Needs a JDK of at least 17, Maven, Python 3.9 with venv, and the consumers' languages. SEED chooses the load and the kills.
# With --cluster, each Ottla is a cluster of its own.
. "$(dirname "${BASH_SOURCE[0]}")/lib.sh"
[ -n "${OTTLA:-}" ] || skip_suite "mirror: it starts brokers itself; leave out --broker"
needs mirror javac
python_clients mirror; own_directory; mkdir -p "$CACHE/kafka" "$CACHE/logs"
sources=$here/mirror python=$venv/bin/python
export CACHE PYTHONDONTWRITEBYTECODE=1 PYTHONPATH=$here

check() {  # NAME COMMAND…: the command runs in a directory of its own, and may end with skip_suite or missing
  local name="mirror: $1" start=$EPOCHREALTIME out code
  wanted "$name" || return
  export LOGS=$CACHE/logs/mirror/${1// /-}; shift
  rm -rf "$LOGS"; mkdir -p "$LOGS"
  out=$(cd "$(mktemp -d -p "$dir")" && "$@" 2>&1); code=$?
  if [[ $out = SKIP* || $out = MISS* ]]; then echo "$out"; return; fi
  echo "$out" > "$LOGS/check"
  report "$name" "$start" $code "${out##*AssertionError: }"
  [ $code != 0 ] || [ -z "$out" ] || echo "$out"
}

pair() { check "$1 to $2" between "$1" "$2"; }
between() {  # SOURCE TARGET
  local side
  for side in "$@"; do [ "$side" = Ottla ] || broker_jars "$name" "${side#Kafka }"; done
  "$python" "$sources/pair.py" "$@"
}
gaps() { "$python" "$sources/gaps.py" "$@"; }
with_go() {  # LIBRARY [OPTION]. The module of the suite compaction has the libraries.
  local module=$here/compaction/go why
  why=$(timeout 600 go list -C "$module" -deps . 2>&1 >/dev/null) || missing "$name: Go or its modules are missing: $(tail -1 <<< "$why")"
  go build -C "$module" -buildvcs=false -o "$CACHE/mirror-go" "$sources/read.go" && gaps "${@:2}" "$CACHE/mirror-go" "$1"
}
with_kafkajs() {
  local prefix=$CACHE/node why
  [ -d "$prefix/node_modules/kafkajs" ] || why=$(timeout 600 npm install --no-fund --no-audit --prefix "$prefix" kafkajs@2.2.4 2>&1) ||
    missing "$name: it cannot be installed: $(head -1 <<< "$why")"
  NODE_PATH=$prefix/node_modules gaps node "$sources/read.js"
}
with_java() {  # RELEASE [OPTION]
  local jars=$CACHE/old-java/kafka-clients-$1 why
  why=$(release_jars kafka-clients "$1" "$jars") || missing "$name: $why"
  javac -J-XX:TieredStopAtLevel=1 -d . -cp "$jars/*" "$sources/Read.java" "$here/old-java/Later.java" > compiled 2>&1 || { cat compiled; return 1; }
  gaps "${@:2}" java -Xmx128m -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -cp ".:$jars/*" Read
}
with_kafka_python() {  # RELEASE OPTION…
  local packages=$CACHE/kafka-python-$1 why
  [ -d "$packages" ] || why=$(timeout 600 "$venv/bin/pip" install -q --target "$packages" "kafka-python==$1" 2>&1) ||
    missing "$name: it cannot be installed: $(tail -1 <<< "$why")"
  PYTHONPATH=$packages:$PYTHONPATH gaps "${@:2}" "$python" "$sources/read.py" kafka-python
}

pair Ottla Ottla
pair "Kafka 4.4.0" "Kafka 4.4.0"
for release in 3.9.1 4.4.0; do pair "Kafka $release" Ottla; pair Ottla "Kafka $release"; done
for release in 4.4.0 2.0.1 0.11.0.3; do check "gaps with Java $release" with_java $release --position; done
for release in 0.10.2.2 0.9.0.1; do check "gaps with Java $release" with_java $release --one-level; done
check "gaps with confluent-kafka" gaps --position "$python" "$sources/read.py" confluent-kafka
for library in franz-go sarama; do check "gaps with $library" with_go $library; done
check "gaps with kafka-go" with_go kafka-go --shows-markers
check "gaps with kafka-python 2.2.15" with_kafka_python 2.2.15 --position
check "gaps with kafka-python 2.0.2" with_kafka_python 2.0.2 --one-level --shows-markers
check "gaps with kafkajs" with_kafkajs
exit 0
