# Sourced by `run` after suites/lib.sh: fetches and builds the drivers.
sources=$here/../ordinary-use/drivers built=$CACHE/ordinary-use

# Sets the array `driver` to the command. Call it in a subshell, because `missing` ends the shell.
prepare_driver() {  # CLIENT
  mkdir -p "$built"
  case $1 in
    java) java_driver;;
    librdkafka|aiokafka) python_clients "$1"; driver=("$venv/bin/python" "$sources/with_$1.py");;
    franz-go|sarama) go_driver "$1";;
    kafkajs) kafkajs_driver;;
    ottla-client) our_driver;;
  esac
}

java_driver() {
  local jars
  needs java javac
  kafka_libs java; quiet_log4j "$built/log4j2.properties"
  jars=$(printf '%s:' "$libs"/{kafka-clients,slf4j-api,log4j-{api,core,slf4j-impl},lz4-java,snappy-java,zstd-jni}-*.jar)
  driver=(java -Xmx3g -XX:+UseSerialGC -Djava.io.tmpdir="$WORK" -Dlog4j2.configurationFile="$built/log4j2.properties" -cp "$jars$built" Load)
  [ "$built/Load.class" -nt "$sources/Load.java" ] || quick_javac -proc:none -cp "$jars" -d "$built" "$sources/Load.java"
}

go_driver() {  # CLIENT
  local why
  needs "$1" go
  why=$(timeout 600 go -C "$sources/go" mod download 2>&1) || missing "$1: its modules cannot be fetched: $(tail -1 <<< "$why")"
  driver=("$built/go-driver" "$1")
  go -C "$sources/go" build -buildvcs=false -o "${driver[0]}" .
}

kafkajs_driver() {
  local prefix=$built/node packages=(kafkajs@2.2.4 kafkajs-lz4@1.2.1 kafkajs-snappy@1.1.0) why
  needs kafkajs node npm
  if [ "$(cat "$prefix/packages" 2>/dev/null)" != "${packages[*]}" ]; then
    why=$(timeout 600 npm install --no-fund --no-audit --prefix "$prefix" "${packages[@]}" 2>&1) ||
      missing "kafkajs: it cannot be installed: $(grep -m1 -E 'ERR|rror' <<< "$why")"
    echo "${packages[*]}" > "$prefix/packages"
  fi
  driver=(env "NODE_PATH=$prefix/node_modules" node "$sources/with_kafkajs.js")
}

our_driver() {
  local program=${OTTLA_LOAD:-${OTTLA%/*}/examples/compat_load}
  if [ -z "${OTTLA_LOAD:-}" ] && [ ! -x "$program" ]; then
    needs ottla-client cargo
    cargo build --quiet --workspace --example compat_load || return         # --workspace reuses the build of the tests
    program=${CARGO_TARGET_DIR:-target}/debug/examples/compat_load
  fi
  [ -x "$program" ] || { echo "no binary at $program" >&2; return 1; }
  driver=("$(realpath "$program")")
}
