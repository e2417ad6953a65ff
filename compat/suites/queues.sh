# Share groups: the transcripts queues/*.txt, which come from Apache Kafka 4.4.0; librdkafka's share consumer; and the programs of
# docs/use/queue-examples.md, in which only the broker's address is replaced. Needs a JDK of at least 17, Maven, Go, and Python 3.9
# with venv. The broker must have no groups.
. "$(dirname "${BASH_SOURCE[0]}")/lib.sh"
version=4.4.0; jars=$CACHE/kafka/libs-$version
own_directory

# Each part is a subshell, so that a missing client ends only that part.
java_clients() (
  needs queues javac; broker_jars queues $version
  quick_javac -proc:none -cp "$jars/kafka-clients-$version.jar" -d . "$here/queues/Share.java" && transcripts queues "$addr" "$jars"
)

librdkafka() (
  name="queues: librdkafka: accept, release, reject and the delivery limit" start=$EPOCHREALTIME
  wanted "$name" || exit 0
  python_clients "$name"
  output=$(timeout 120 "$venv/bin/python" "$here/queues/with_librdkafka.py" "$addr" 2>&1)
  report "$name" "$start" $? "$output"
)

block() { page_blocks use/queue-examples.md "$@" | sed "s/localhost:9092/$addr/"; }  # KIND [NUMBER]
ottla() { timeout 60 "$OTTLA" "$@" --bootstrap "$addr"; }

# Each of these prepares a worker, and leaves its command in $worker.
with_go() {
  local why
  needs "$name" go
  block go > main.go; cp "$here"/rolling/go.{mod,sum} .
  why=$(timeout 600 go mod download 2>&1) || missing "$name: its modules cannot be fetched: $(tail -1 <<< "$why")"
  go build -o worker . || exit 1
  worker=(./worker)
}
with_java() {
  needs "$name" javac; broker_jars "$name" $version
  block java > Worker.java
  worker=(java -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -cp "$(printf '%s:' "$jars"/{kafka-clients,slf4j-api}-*.jar)" Worker.java)
}

prints_as_on_the_page() {
  local process
  . <(block bash 1) >/dev/null || return
  timeout -k 10 120 "${worker[@]}" > printed & process=$!
  . <(block bash 4) > letters                                               # it waits for the last job
  kill -INT $process; wait $process
  ottla topic delete emails dlq.emails --yes >/dev/null && diff <(block text 1) printed && diff <(block text 2) letters
}

example() (  # LANGUAGE
  name="queues: the manual's worker in $1" start=$EPOCHREALTIME
  wanted "$name" || exit 0
  [ -n "${OTTLA:-}" ] || skip_suite "$name: it needs Ottla's commands and back-off"
  "with_${1,,}"
  output=$(prints_as_on_the_page 2>&1)
  report "$name" "$start" $? "$output"
)

code=0
java_clients || code=1
librdkafka || code=1
for language in Go Java; do example $language || code=1; done
exit $code
