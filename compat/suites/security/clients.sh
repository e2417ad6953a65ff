# Builds the driver of each client library and runs its checks. Then runs the transcripts. Needs the variables of compat/secured/run.
. "$(dirname "${BASH_SOURCE[0]}")/../lib.sh"
own_directory
sources=$here/security failed=0

# PREPARE sets the array `driver`. It runs in a subshell, so that it can skip its own client alone.
client() {  # CLIENT PREPARE ARGUMENT…
  local checks
  checks=$(python3 "$sources/check.py" "$1") || exit
  [ -z "$checks" ] || ("$2" "security: $1" "${@:3}" && python3 "$sources/check.py" "$1" "${driver[@]}") || failed=1
}

java_driver() {  # NAME
  needs "$1" javac
  kafka_libs "$1"
  local jars; jars=$(printf '%s:' "$libs"/{kafka-clients,slf4j-api,jackson-{core,databind,annotations},jose4j}-*.jar)
  driver=(java -Xmx128m -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -cp "$jars$dir" Driver)
  quick_javac -cp "$jars" -d "$dir" "$sources/Driver.java"
}

go_driver() {  # NAME PACKAGE [OLD-SARAMA]
  needs "$1" go
  local options=(-C "$sources/go" ${3:+-modfile=sarama-$3.mod -tags=sarama$3}) why
  why=$(timeout 600 go list "${options[@]}" -deps "./$2" 2>&1 >/dev/null) || missing "$1: its modules cannot be fetched: $(tail -1 <<< "$why")"
  driver=("$CACHE/security-$2${3:-}")
  go build "${options[@]}" -buildvcs=false -o "${driver[0]}" "./$2"
}

kafkajs_driver() {  # NAME
  needs "$1" node npm
  local prefix=$CACHE/security-node why
  [ -d "$prefix/node_modules/kafkajs" ] || why=$(timeout 600 npm install --no-fund --no-audit --prefix "$prefix" kafkajs@2.2.4 2>&1) ||
    missing "$1: it cannot be installed: $(head -1 <<< "$why")"
  driver=(env "NODE_PATH=$prefix/node_modules" node "$sources/kafkajs.js")
}

confluent_driver() { python_clients "$1"; driver=("$venv/bin/python" "$sources/confluent.py"); }

kcat_driver() { install_kcat "$1"; driver=(bash "$sources/kcat.sh"); }

login() {  # USER PASSWORD: the settings with which Kafka's programs authenticate
  printf '%s\n' security.protocol=SASL_SSL ssl.truststore.type=PEM "ssl.truststore.location=$SECURED_CA" sasl.mechanism=SCRAM-SHA-512 \
    "sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required username='$1' password='$2';"
}

programs() {
  login "$SECURED_ADMIN" "$SECURED_ADMIN_PASSWORD" > as-admin
  login "$SECURED_USER" "$SECURED_PASSWORD" > as-alice
  login bob first-password > as-bob
  login bob second-password > as-bob-later
  COMMAND_CONFIG=as-admin transcripts security "$SECURED_SASL_SSL"
}

client Java java_driver
client confluent-kafka confluent_driver
client franz-go go_driver franz
client "sarama 1.63" go_driver sarama
client "sarama 1.26" go_driver sarama 1.26
client "sarama 1.19" go_driver sarama 1.19
client kafkajs kafkajs_driver
client kcat kcat_driver
(programs) || failed=1
exit $failed
