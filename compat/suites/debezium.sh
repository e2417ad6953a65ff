# Debezium copies the changes of a Postgres table while the brokers and its worker are killed (debezium/check.py). The suite starts
# its own brokers and its own Postgres. Needs Java 17, Maven, Python 3.9 with venv, and Postgres or apt.
. "$(dirname "${BASH_SOURCE[0]}")/lib.sh"
. "$here/../cluster.sh"
name="debezium: each change of a table arrives exactly once across kills"
wanted "$name" || exit 0
[ -n "${OTTLA:-}" ] || skip_suite "debezium: it starts brokers itself; leave out --broker"
install_postgres || missing "debezium: Postgres is not installed"
kafka_libs debezium; application_jars debezium -DexcludeGroupIds=org.apache.kafka,org.slf4j; python_clients debezium; own_directory
quiet_log4j log4j2.properties; mkdir plugins; ln -s "$jars" plugins/debezium

unset "${!PG@}"                                                             # they would belong to another server
export PGHOST=127.0.0.1 PGUSER=ottla PGDATABASE=postgres PGPASSWORD=$RANDOM$RANDOM$RANDOM$RANDOM PGPORT
PGPORT=$(python3 "$here/../free_ports.py" 1)
mkdir -p "$CACHE/logs"
start_postgres "$dir" "$PGPORT" "$PGPASSWORD" -c wal_level=logical > "$CACHE/logs/debezium.postgres" 2>&1
trap 'kill -QUIT $postgres; wait $postgres; rm -rf "$dir"' EXIT
PATH=$postgres_programs:$PATH application_check "$name" debezium "$here/debezium/check.py" "$libs" "$dir/plugins" "$dir/log4j2.properties"
