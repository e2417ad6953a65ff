# The schema registry with third-party serializers, Avro's Java library and Karapace (registry/). The suite starts its own brokers.
# Needs Python 3.10 with venv, Go with a C compiler, Node 20, a JDK of at least 17, Maven, and the Karapace of the suite compaction.
# ONLY chooses among the parts in the last lines. AVRO_PAIRS and AVRO_SEED change the generated pairs.
. "$(dirname "${BASH_SOURCE[0]}")/lib.sh"
[ -n "${OTTLA:-}" ] || skip_suite "registry: it tests only Ottla"
sources=$here/registry tools=$CACHE/registry python=$CACHE/registry/venv/bin/python
export CACHE LOGS=$CACHE/logs/registry PYTHONPYCACHEPREFIX=$tools/pycache PYTHONPATH=$here:$here/mirror
unset PYTHONDONTWRITEBYTECODE
rm -rf "$LOGS"; mkdir -p "$LOGS" "$tools"

install() {  # WHAT COMMAND…
  local why
  why=$(timeout 600 "${@:2}" 2>&1) || missing "$name: $1 cannot be installed: $(tail -1 <<< "$why")"
}

name=registry
[ -x "$python" ] || install "a virtual environment" python3 -m venv "$tools/venv"
"$python" -c 'import confluent_kafka, grpc_tools' 2>/dev/null ||
  install "Python's packages" "$python" -m pip install -q 'confluent-kafka[avro,json,protobuf]==2.16.1' grpcio-tools

part() (  # NAME FUNCTION
  name="registry: $1"
  wanted "$name" || exit 0
  own_directory
  PART=$name "$2" || result FAIL 0 "$name: it ended with code $?"
)

go_modules() { needs "$name" go cc; install "Go's modules" go list -C "$sources/go" -deps .; }

serializers() {
  needs "$name" node npm; go_modules
  export NODE_PATH=$tools/node/node_modules KAFKAJS_NO_PARTITIONER_WARNING=1
  [ -f "$NODE_PATH/.package-lock.json" ] || install "npm's packages" npm install --no-fund --no-audit --ignore-scripts --prefix "$tools/node" \
    @confluentinc/schemaregistry@1.10.1 @kafkajs/confluent-schema-registry@4.1.0 kafkajs@2.2.4
  cp "$sources"/schemas/* . &&
    "$python" -m grpc_tools.protoc -I. --python_out=. --include_imports --descriptor_set_out=order.descriptors customer.proto order.proto &&
    go build -C "$sources/go" -buildvcs=false -o "$tools/with-go" . &&
    PYTHONPATH=$PYTHONPATH:$dir "$python" "$sources/exchange.py" "$tools/with-go"
}

test_client() {
  local package=github.com/confluentinc/confluent-kafka-go/v2/schemaregistry
  go_modules
  go test -C "$sources/go" -c -vet=off -o "$tools/go-tests" $package &&
    "$python" "$sources/go_client.py" "$tools/go-tests" "$(go list -C "$sources/go" -f '{{.Dir}}' $package)"
}

avro_pairs() {
  needs "$name" javac
  if [ ! -d "$tools/avro" ]; then
    install "Avro's jars" mvn -q -B -f "$sources/pom.xml" dependency:copy-dependencies -DoutputDirectory="$tools/avro.part"
    mv "$tools/avro.part" "$tools/avro"
  fi
  export CLASSPATH="$dir:$tools/avro/*"
  quick_javac -d . "$sources/AvroPairs.java" && "$python" "$sources/avro_pairs.py" "${AVRO_PAIRS:-3000}" "${AVRO_SEED:-1}"
}

kills() { "$python" "$sources/kills.py"; }

needs_karapace() { [ -f "$CACHE/karapace/karapace/version.py" ] || missing "$name: run 'compat/run --only Karapace compaction' first"; }
verdicts() { needs_karapace; "$python" "$sources/verdicts.py"; }
moves() { needs_karapace; is_cluster || broker_jars "$name" 4.3.1; "$python" "$sources/moves.py"; }

part serializers serializers
part TestClient test_client
part "Avro pairs" avro_pairs
part kills kills
part "Karapace's verdicts" verdicts
part "Karapace moves" moves
