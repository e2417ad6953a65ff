# Sourced after suites/lib.sh: builds the drivers, and leaves their commands in the arrays java_driver, go_driver and librdkafka_driver.
drivers=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd) built=$CACHE/hosts
mkdir -p "$built"
needs clients go javac
kafka_libs java; quiet_log4j "$built/log4j2.properties"; python_clients librdkafka
jars=$(printf '%s:' "$libs"/{kafka-clients,slf4j-api,log4j-{api,core,slf4j-impl}}-*.jar)
[ "$built/Ledger.class" -nt "$drivers/Ledger.java" ] || quick_javac -proc:none -cp "$jars" -d "$built" "$drivers/Ledger.java" || exit 1
# The module of these drivers pins the two libraries.
module=$drivers/../../ordinary-use/drivers/go
timeout 600 go -C "$module" mod download || missing "the Go modules cannot be fetched"
go -C "$module" build -buildvcs=false -o "$built/go-driver" "$drivers"/go/*.go || exit 1

java_driver=("$(realpath "$(command -v java)")" -XX:TieredStopAtLevel=1 -XX:+UseSerialGC "-Dlog4j2.configurationFile=$built/log4j2.properties" -cp "$jars$built" Ledger)
go_driver=("$built/go-driver")
librdkafka_driver=("$venv/bin/python" "$drivers/with_librdkafka.py")

add_driver() {  # CLIENT COMMAND…: writes the command into $WORK, unless $CLIENTS leaves the client out
  [[ " ${CLIENTS:-$1} " != *" $1 "* ]] || printf '%s\n' "${@:2}" > "$WORK/$1.command"
}
