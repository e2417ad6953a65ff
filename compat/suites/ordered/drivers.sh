# drivers.sh FUNCTION ARGUMENT…: builds a program in the working directory, and prints its command, one word a line.
# If a tool or a download is missing, it prints a line MISS instead.
. "$(dirname "${BASH_SOURCE[0]}")/../lib.sh" none
set -e

go_program() {  # MODULE SOURCE [OLD-SARAMA]: the module's directory is relative to suites/, and the source to the module
  needs Go go
  local options=(-C "$here/$1" ${3:+-modfile=sarama-$3.mod -tags=sarama$3}) program why
  why=$(timeout 600 go list "${options[@]}" -deps "$2" 2>&1 >/dev/null) || missing "its modules cannot be fetched: $(tail -1 <<< "$why")"
  program=$CACHE/ordered/$(tr -c 'a-z0-9\n' - <<< "$*")
  go build "${options[@]}" -buildvcs=false -o "$program" "$2"
  echo "$program"
}

java_program() {  # RELEASE SOURCE: the source is relative to suites/
  needs Java javac mvn
  local jars=$CACHE/old-java/kafka-clients-$1 classes=$PWD/classes-$1 why
  why=$(release_jars kafka-clients "$1" "$jars") || missing "$why"
  quick_javac -nowarn -d "$classes" -cp "$jars/*" "$here/$2" "$here/old-java/Later.java" >&2
  printf '%s\n' java -Xmx256m -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -Dorg.slf4j.simpleLogger.defaultLogLevel=warn \
    -cp "$classes:$jars/*" "$(basename "$2" .java)"
}

kafkajs_program() {  # SOURCE
  needs kafkajs node npm
  local prefix=$CACHE/node why
  [ -d "$prefix/node_modules/kafkajs" ] || why=$(timeout 600 npm install --no-fund --no-audit --prefix "$prefix" kafkajs@2.2.4 2>&1) ||
    missing "it cannot be installed: $(head -1 <<< "$why")"
  printf '%s\n' env "NODE_PATH=$prefix/node_modules" node "$here/$1"
}

kcat_program() { install_kcat kcat; echo kcat; }

"$@"
