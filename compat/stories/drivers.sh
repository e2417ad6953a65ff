# Sourced by `run` after suites/lib.sh: fetches and builds the drivers.
sources=$here/../stories/drivers built=$CACHE/stories
politely=(nice -n 4)                                                        # or hundreds of consumers' threads starve the broker's few

# Writes each driver's command to WORK/NAME.command, one argument a line, and the versions of Kafka and the clients to WORK/versions.
prepare_drivers() {
  mkdir -p "$built"
  python_driver && java_driver && go_drivers && node_driver
}

provide() { printf '%s\n' "${@:2}" > "$WORK/$1.command"; }                  # NAME COMMAND…

python_driver() {
  python_clients stories
  provide python "${politely[@]}" "$venv/bin/python" "$sources/with_librdkafka.py"
  "$venv/bin/python" -c 'import confluent_kafka as it; print(it.version(), it.libversion())' >> "$WORK/versions"
}

# Spring's jars include Kafka's client.
java_driver() {
  needs stories javac
  application_jars spring; kafka_libs stories
  export KAFKA_LIBS=$libs
  quick_javac -proc:none -cp "$jars/*" -d "$WORK/classes" "$sources"/java/*.java || return
  provide java "${politely[@]}" java -Xmx1g -XX:TieredStopAtLevel=1 -XX:+UseSerialGC --enable-native-access=ALL-UNNAMED \
    -Dorg.slf4j.simpleLogger.defaultLogLevel=error -cp "$WORK/classes:$jars/*" Driver
  basename -a "$jars"/{kafka-clients,spring-kafka}-*.jar "$libs"/kafka_*.jar >> "$WORK/versions"
}

# One program runs three times, so that a busy consumer delays neither the relay nor the admin client.
go_drivers() {
  local name why
  needs stories go
  why=$(timeout 600 go -C "$sources/go" mod download 2>&1) || missing "stories: its modules cannot be fetched: $(tail -1 <<< "$why")"
  go -C "$sources/go" build -buildvcs=false -o "$built/go-driver" . || return
  provide go "${politely[@]}" env GOGC=400 "$built/go-driver"
  for name in relay admin; do provide $name env GOGC=400 "$built/go-driver"; done
  grep -E 'sarama|kafka-go|franz-go' "$sources/go/go.mod" >> "$WORK/versions"
}

node_driver() {
  local package=kafkajs@2.2.4 prefix=$built/node why
  needs stories node npm
  if [ "$(cat "$prefix/package" 2>/dev/null)" != $package ]; then
    why=$(timeout 600 npm install --no-fund --no-audit --prefix "$prefix" $package 2>&1) ||
      missing "stories: KafkaJS cannot be installed: $(grep -m1 -E 'ERR|rror' <<< "$why")"
    echo $package > "$prefix/package"
  fi
  provide node "${politely[@]}" env "NODE_PATH=$prefix/node_modules" node "$sources/with_kafkajs.js"
  echo $package >> "$WORK/versions"
}
