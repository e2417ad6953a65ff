# Burrow and Kafka's formatters follow __consumer_offsets while its leader is killed (burrow/check.py). The suite starts its own
# brokers. Needs a JDK of at least 17, Maven, Python 3.9 with venv, and apt unless BURROW names the program.
. "$(dirname "${BASH_SOURCE[0]}")/lib.sh"
name="burrow: Burrow and Kafka's formatters follow the groups across a kill"
wanted "$name" || exit 0
[ -n "${OTTLA:-}" ] || skip_suite "burrow: it tests only Ottla"
kafka_libs burrow; python_clients burrow; own_directory; quiet_log4j log4j2.properties

burrow=${BURROW:-$CACHE/burrow/usr/bin/Burrow}
if [ ! -x "$burrow" ]; then
  needs burrow apt-get dpkg
  why=$({ timeout 300 apt-get download -q burrow && dpkg -x burrow_*.deb "$CACHE/burrow"; } 2>&1) ||
    missing "burrow: apt-get cannot fetch it: $(tail -1 <<< "$why")"
fi
# Burrow does not start without a ZooKeeper, and Kafka 3 comes with one.
zookeeper=$CACHE/kafka/kafka_2.13-3.9.1
why=$(release_jars kafka_2.13 3.9.1 "$zookeeper") || missing "burrow: ZooKeeper: $why"

start=$EPOCHREALTIME
output=$(timeout 600 "$venv/bin/python" -B "$here/burrow/check.py" "$burrow" "$zookeeper" "$libs" 2>&1)
report "$name" "$start" $? "$output"
mkdir -p "$CACHE/logs"
for log in *.log; do mv "$log" "$CACHE/logs/burrow.${log%.log}"; done
