# An exactly-once Flink job moves by docs/migrate/moving.md, and its new broker is killed (flink/check.py). It starts brokers itself.
# Needs a JDK of at least 17, Maven, and Python 3.9 with venv.
. "$(dirname "${BASH_SOURCE[0]}")/lib.sh"
[ -n "${OTTLA:-}" ] || skip_suite "flink: it starts brokers itself; leave out --broker"
kafka=4.4.0
needs flink javac; application_jars flink; broker_jars flink $kafka; python_clients flink; own_directory
quick_javac -proc:none -nowarn -d classes -cp "$jars/*" "$here/flink/Job.java" || exit 1

check() {  # SOURCE TARGET DETAIL
  application_check "flink: a job moves from $1 to $2 $3" "flink/to-${2// /-}" "$here/flink/check.py" "$1" "$2" "$dir/classes:$jars/*"
}
check "Kafka $kafka" Ottla "and survives a kill"
check Ottla "Kafka $kafka" "with a new uid for its sink"
