# `ottla storage import` and `export` with Apache Kafka 3.9 and 4.3 as sources and targets (transfer/check.py).
# It starts brokers itself. With --cluster, `ottla cluster import` then copies the data into a cluster.
# Needs Java 17, Maven, setpriv, and Python 3.9 with venv.
. "$(dirname "${BASH_SOURCE[0]}")/lib.sh"
[ -n "${OTTLA:-}" ] || skip_suite "transfer: it starts brokers itself"
needs transfer java setpriv
python_clients transfer; own_directory; quiet_log4j log4j2.properties
for version in 3.9.1 4.4.0; do broker_jars transfer $version; done
CACHE=$CACHE PYTHONPATH=$here "$venv/bin/python" -B -u -X faulthandler "$here/transfer/check.py"
