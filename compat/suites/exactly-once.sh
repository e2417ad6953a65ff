# Kafka's TransactionalMessageCopier and programs of Kafka Streams, while they and the broker are killed (exactly-once/check.py).
# It starts brokers itself: the binary that OTTLA names, or the Apache Kafka of KAFKA_VERSION. Needs a JDK of at least 17, Maven, and
# Python 3.9 with venv.
. "$(dirname "${BASH_SOURCE[0]}")/lib.sh"
[ -n "${OTTLA:-}${KAFKA_VERSION:-}" ] || skip_suite "exactly-once: it starts brokers itself; use --kafka instead of --broker"
needs exactly-once javac
[ -n "${OTTLA:-}" ] || broker_jars exactly-once "$KAFKA_VERSION"
python_clients exactly-once; own_directory; mkdir -p "$CACHE/kafka" "$CACHE/logs"

check() {  # NAME PROGRAM ARTIFACT RELEASE
  local name="exactly-once: $1 $4" jars=$CACHE/kafka/$3-$4 start=$EPOCHREALTIME out code log
  wanted "$name" || return
  out=$(release_jars "$3" "$4" "$jars") || { result MISS 0 "$name: $out"; return; }
  mkdir "$dir/$2-$4"; cd "$dir/$2-$4" || exit 1
  out=$("$venv/bin/python" "$here/exactly-once/check.py" "$2" "$jars" 2>&1); code=$?
  report "$name" "$start" $code "$out"
  [ $code != 0 ] || echo "$out"
  for log in broker program; do mv $log.log "$CACHE/logs/exactly-once-$2-$4.$log"; done
}
check TransactionalMessageCopier copier kafka-tools 3.9.1
check TransactionalMessageCopier copier kafka-tools 4.4.0
check "word count with Kafka Streams" word-count kafka-streams 4.4.0
check "join and window in a classic group, with Kafka Streams" joined-classic kafka-streams 4.4.0
if wanted "exactly-once: join and window in a streams group, with Kafka Streams 4.4.0"; then
  [[ ${KAFKA_VERSION:-} != [23].* && ${KAFKA_VERSION:-} != 4.[01].* ]] || skip_suite "exactly-once: streams groups need Kafka 4.2"
  broker_jars exactly-once 4.4.0
  TOOLS=$CACHE/kafka/libs-4.4.0 check "join and window in a streams group, with Kafka Streams" joined-streams kafka-streams 4.4.0
fi
exit 0
