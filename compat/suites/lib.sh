# Sourced by the suites: which checks to run, how one is reported, and where what they need comes from.
# From compat/run: $1 the broker's address; CACHE where downloads stay; ONLY a pattern of names (may be empty);
# BROKER_DATA the broker's data directory (may be empty); BROKER_COUNT the number of brokers. With --cluster, the variables
# OTTLA_SET_CLUSTER_* make each broker that a suite starts a member of an empty cluster; clusters.py makes further ones.
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
. "$here/launcher.sh"
addr=${1:?broker address}
CACHE=${CACHE:-$here/../.cache}; mkdir -p "$CACHE"; CACHE=$(cd "$CACHE" && pwd)
# Maven and javac run for seconds, which is too short to gain from Java's optimising compiler.
export MAVEN_OPTS="-XX:TieredStopAtLevel=1 -XX:+UseSerialGC ${MAVEN_OPTS:-}"
quick_javac() { javac -J-XX:TieredStopAtLevel=1 -J-XX:+UseSerialGC "$@"; }

result() { printf '%s %.2f %s\n' "$1" "$2" "$3"; }                          # RESULT SECONDS NAME

# Both end the suite, or the subshell that runs a part of it. After `missing`, compat/run cannot end with code 0.
skip_suite() { result SKIP 0 "$1"; exit 0; }                                # NAME: why it does not apply to this broker
missing() { result MISS 0 "$1"; exit 0; }                                   # NAME: the tool, client or download that it lacks

needs() {  # NAME PROGRAM…
  local program
  for program in "${@:2}"; do command -v "$program" >/dev/null || missing "$1: $program is not installed"; done
}

is_cluster() { [ -n "${OTTLA:-}" ] && [ "${BROKER_COUNT:-1}" != 1 ]; }      # whether the suite's own brokers form a cluster

wanted() { [ -z "${ONLY:-}" ] || [[ $1 =~ $ONLY ]]; }                       # NAME: whether the check is to run

since() { awk -v a="$1" -v b="$EPOCHREALTIME" 'BEGIN { print b - a }'; }    # EPOCHREALTIME of the start

report() {  # NAME START CODE OUTPUT: the line of a check that ended with CODE
  if [ "$3" = 0 ]; then result PASS "$(since "$2")" "$1"
  else result FAIL "$(since "$2")" "$1: $(tr '\n' ' ' <<< "$4" | tail -c 400)"; fi
}

# Replaces a directory with the dependencies of a POM. Prints the reason if it fails.
fetch_jars() {  # POM DIRECTORY MAVEN-OPTION…
  local why; rm -rf "$2.part"
  if why=$(timeout 600 mvn -q -B -f "$1" dependency:copy-dependencies -DoutputDirectory="$2.part" "${@:3}" 2>&1)
  then rm -rf "$2"; mv "$2.part" "$2"
  else echo "its jars cannot be fetched: $(head -c 300 <<< "$why" | tr '\n' ' ')"; return 1; fi
}

# Fetches them unless the directory is newer than the POM.
needs_jars() {  # NAME POM DIRECTORY MAVEN-OPTION…
  local why
  needs "$1" java
  [ "$3" -nt "$2" ] && return
  needs "$1" mvn
  why=$(fetch_jars "${@:2}") || missing "$1: $why"
}

# Apache Kafka's jars, in $libs.
kafka_libs() {  # NAME of the suite
  libs=$CACHE/kafka/libs
  needs_jars "$1" "$here/../kafka/pom.xml" "$libs"
}

# Fetches one of Kafka's artifacts and its dependencies, once. Prints the reason if it fails.
release_jars() {  # ARTIFACT RELEASE DIRECTORY
  [ -d "$3" ] || fetch_jars "$here/../kafka/artifact.xml" "$3" -Dartifact="$1" -Drelease="$2"
}

# The jars of a broker that ../kafka/start.sh starts with LIBS=$CACHE/kafka/libs-VERSION.
broker_jars() {  # NAME VERSION
  needs_jars "$1" "$here/../kafka/pom.xml" "$CACHE/kafka/libs-$2" -Dkafka.version="$2"
}

# Kafka Connect with its file connectors, in $libs.
file_connector_libs() {  # NAME
  broker_jars "$1" 4.4.0; libs=$CACHE/kafka/libs-4.4.0
}

# The jars of SUITE/pom.xml, in $jars.
application_jars() {  # SUITE MAVEN-OPTION…
  jars=$CACHE/$1
  needs_jars "$1" "$here/$1/pom.xml" "$jars" -DincludeScope=runtime "${@:2}"
}

# Runs a script that uses applications.py, in an empty directory. Call python_clients and own_directory first.
application_check() {  # NAME LOG-DIRECTORY SCRIPT ARGUMENT…
  local logs=$CACHE/logs/$2 start=$EPOCHREALTIME out code
  wanted "$1" || return 0
  rm -rf "$logs"; mkdir -p "$logs"
  out=$(cd "$(mktemp -d -p "$dir")" && CACHE=$CACHE LOGS=$logs PYTHONPATH=$here:$here/mirror "$venv/bin/python" -B "${@:3}" 2>&1); code=$?
  echo "$out" > "$logs/check"
  report "$1" "$start" $code "${out##*AssertionError: }"
  [ $code != 0 ] || echo "$out"
}

quiet_log4j() {  # FILE: a configuration that shows errors only
  printf '%s\n' rootLogger.level=ERROR rootLogger.appenderRef.c.ref=c appender.c.type=Console appender.c.name=c \
    appender.c.target=SYSTEM_ERR appender.c.layout.type=PatternLayout > "$1"
}

# Without the two long options, Java warns about the compression libraries in the output.
tool() {  # CLASS ARGUMENT…: one of Kafka's programs, with errors and output as one; EXEC=exec puts it in the shell's place
  ${EXEC:-} timeout "${LIMIT:-90}" java -Xmx256m -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -cp "$libs/*" \
    --enable-native-access=ALL-UNNAMED --sun-misc-unsafe-memory-access=allow \
    -Dlog4j2.configurationFile="$dir/log4j2.properties" "$@" 2>&1
}

# A directory of the suite's own that is gone afterwards, in $dir, and the working directory.
own_directory() { dir=$(mktemp -d); trap 'rm -rf "$dir"' EXIT; cd "$dir" || exit 1; }

page_blocks() {  # PAGE KIND [NUMBER]: prints the code blocks of this kind in a page under docs/, or one of them
  awk -v kind="$2" -v number="${3:-0}" '/^```/ { inside = $0 == "```" kind && (++seen == number || !number); next } inside' "$here/../../docs/$1"
}

# Takes kcat from apt if it is missing.
install_kcat() {  # NAME of the suite
  local why
  if ! command -v kcat >/dev/null; then
    why=$({ timeout 300 apt-get install -y -q kcat || { timeout 120 apt-get update -q && timeout 300 apt-get install -y -q kcat; }; } 2>&1) ||
      missing "$1: not installed, and apt-get cannot install it: $(tail -1 <<< "$why")"
  fi
}

# Makes a module that depends on franz-go's tests the working directory.
kgo_module() {  # NAME of the suite
  local module why
  needs "$1" go
  module=$CACHE/kgo; mkdir -p "$module"; cd "$module" || exit 1
  if [ ! -f go.sum ]; then
    rm -f go.mod
    why=$({ go mod init compat && timeout 600 go get -t github.com/twmb/franz-go/pkg/kgo@v1.22.6; } 2>&1) ||
      missing "$1: its modules cannot be fetched: $(tail -1 <<< "$why")"
  fi
}

# Finds an interpreter for libraries that do not run on the current Python, and leaves it in $old_python.
needs_old_python() {  # NAME
  for old_python in python3.11 python3.10 python3.9; do
    if "$old_python" -c 'import ensurepip' 2>/dev/null; then return; fi
  done
  missing "$1: it needs Python 3.9 to 3.11 with venv"
}

# aiokafka and confluent-kafka, in the virtual environment $venv.
python_clients() {  # NAME of the suite
  local packages why
  venv=$CACHE/venv packages=(aiokafka==0.15.0 cramjam==2.16.0 confluent-kafka==2.16.2)
  if ! "$venv/bin/python" -c 'import aiokafka, cramjam, confluent_kafka' 2>/dev/null; then
    why=$({ python3 -m venv "$venv" && timeout 600 "$venv/bin/pip" install -q "${packages[@]}"; } 2>&1) ||
      missing "$1: its packages cannot be installed: $(tail -1 <<< "$why")"
  fi
}

# Copies confluent-kafka-python's own tests into a new working directory. Call python_clients first.
confluent_tests() {  # NAME of the suite
  local source=${CONFLUENT_TESTS:-$CACHE/confluent-kafka-python} packages why
  if [ ! -d "$source" ]; then
    why=$(GIT_TERMINAL_PROMPT=0 timeout 120 git clone -q --depth 1 --branch v2.15.0 https://github.com/confluentinc/confluent-kafka-python "$source" 2>&1) ||
      missing "$1: its own tests cannot be cloned: $(tail -1 <<< "$why")"
  fi
  packages=(pytest pytest-asyncio trivup requests authlib cachetools httpx attrs avro fastavro jsonschema protobuf orjson)
  if ! "$venv/bin/python" -c 'import pytest, pytest_asyncio, trivup, authlib, avro, fastavro, jsonschema, orjson' 2>/dev/null; then
    why=$(timeout 600 "$venv/bin/pip" install -q "${packages[@]}" 2>&1) ||
      missing "$1: what its own tests need cannot be installed: $(tail -1 <<< "$why")"
  fi
  own_directory; cp -r "$source/tests" .        # the tests alone: beside them lies a package of the same name that is not built
}

# Runs the transcripts SUITE/*.txt in the working directory.
transcripts() {  # SUITE ADDRESS [JARS]
  needs "$1" javac
  [ $# -gt 2 ] || kafka_libs "$1"
  quiet_log4j log4j2.properties
  printf '%s\n' logger.clients.name=org.apache.kafka.clients logger.clients.level=OFF >> log4j2.properties  # their messages contain random numbers
  python3 -B "$here/admin/transcripts.py" "$2" "${3:-$libs}" "$here/$1"/*.txt
}

# Makes a copy of a published crate's source the working directory.
crate_source() {  # CRATE VERSION
  local crate=$1 version=$2 source=$CACHE/crates/$1 why
  needs "$crate" cargo cc cmake
  export RUST_BACKTRACE=0 RUST_LOG=off CARGO_TARGET_DIR=$CACHE/crates/target CARGO_TERM_COLOR=never
  if [ ! -d "$source" ]; then  # a package that depends on the crate makes cargo fetch its source
    local get=$CACHE/crates/get-$crate; mkdir -p "$get/src"; : > "$get/src/lib.rs"
    printf '[package]\nname = "get"\nversion = "0.1.0"\nedition = "2021"\n[dependencies]\n%s = "=%s"\n[workspace]\n' \
      "$crate" "$version" > "$get/Cargo.toml"
    why=$(cd "$get" && timeout 600 cargo fetch -q 2>&1) || missing "$crate: it cannot be fetched: $(tail -1 <<< "$why")"
    local at; at=$(cd "$get" && cargo metadata -q --format-version 1 | grep -o "\"manifest_path\":\"[^\"]*/$crate-$version/Cargo.toml" | cut -d'"' -f4)
    cp -r "$(dirname "$at")" "$source.part" && mv "$source.part" "$source"
    rm -f "$source/rust-toolchain.toml" "$source/.cargo-checksum.json"; printf '\n[workspace]\n' >> "$source/Cargo.toml"
  fi
  cd "$source" || exit 1
  why=$({ { [ -z "${CRATE_UPDATE:-}" ] || cargo update -q -p "$CRATE_UPDATE"; } && timeout 600 cargo fetch -q; } 2>&1) ||
    missing "$crate: its dependencies cannot be fetched: $(tail -1 <<< "$why")"
}

# The tests of a published crate, from a copy of its source: those under tests/ and those in it.
crate_tests() {  # CRATE VERSION CARGO-OPTION…
  local crate=$1 why name
  crate_source "$1" "$2"; shift 2
  why=$(cargo test -q "$@" --tests --no-run 2>&1) ||
    { result FAIL 0 "$crate: its tests do not build: $(grep -m2 '^error' <<< "$why" | tr '\n' ' ')"; exit 0; }
  local skip=()
  while read -r name; do
    wanted "$crate $name" || skip+=(--skip "$name")
  done < <(cargo test -q "$@" --tests -- --list 2>/dev/null | sed -n 's/: test$//p' | sort -u)
  cargo test "$@" --tests --no-fail-fast -- --test-threads=1 --exact "${skip[@]}" 2>&1 | grep --line-buffered -vE '^(warning|error: (test failed|[0-9]+ target))'
}
