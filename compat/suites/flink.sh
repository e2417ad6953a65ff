# An exactly-once Flink job moves by docs/migrate/moving.md, and its new broker is killed (flink/check.py). It starts brokers itself.
# Needs a JDK of at least 17, Maven, and Python 3.9 with venv.
. "$(dirname "${BASH_SOURCE[0]}")/lib.sh"
[ -n "${OTTLA:-}" ] || skip_suite "flink: it starts brokers itself; leave out --broker"
kafka=4.4.0 jars=$CACHE/flink
needs flink javac; mkdir -p "$CACHE/kafka"; broker_jars flink $kafka; python_clients flink; own_directory
export CACHE PYTHONDONTWRITEBYTECODE=1 PYTHONPATH=$here:$here/mirror

if [ ! "$jars" -nt "$here/flink/pom.xml" ]; then
  needs flink mvn; rm -rf "$jars" "$jars.part"
  why=$(timeout 600 mvn -q -B -f "$here/flink/pom.xml" dependency:copy-dependencies -DincludeScope=runtime -DoutputDirectory="$jars.part" 2>&1) ||
    missing "flink: its jars cannot be fetched: $(head -c 300 <<< "$why" | tr '\n' ' ')"
  mv "$jars.part" "$jars"
fi
quick_javac -proc:none -nowarn -d classes -cp "$jars/*" "$here/flink/Job.java" || exit 1

check() {  # SOURCE TARGET DETAIL
  local name="flink: a job moves from $1 to $2 $3" start=$EPOCHREALTIME out code
  wanted "$name" || return
  export LOGS=$CACHE/logs/flink/to-${2// /-}
  rm -rf "$LOGS"; mkdir -p "$LOGS"
  out=$(cd "$(mktemp -d -p "$dir")" && "$venv/bin/python" "$here/flink/check.py" "$1" "$2" "$dir/classes:$jars/*" 2>&1); code=$?
  echo "$out" > "$LOGS/check"
  report "$name" "$start" $code "${out##*AssertionError: }"
  [ $code != 0 ] || echo "$out"
}
check "Kafka $kafka" Ottla "and survives a kill"
check Ottla "Kafka $kafka" "with a new uid for its sink"
exit 0
