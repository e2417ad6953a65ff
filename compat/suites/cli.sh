# The commands of `ottla`: the transcripts of crates/ottla/tests/cli and the tables of the documentation; then records from
# Confluent's serializers for Avro, Protobuf and JSON Schema. It deletes all topics and groups of the broker.
# Apache Kafka needs the settings that compat/run gives Ottla for this suite. Needs cargo, and Python 3.9 with venv.
. "$(dirname "${BASH_SOURCE[0]}")/lib.sh"
needs cli cargo
cd "$here/../.." || exit 1
OTTLA_SCRATCH_BROKER=$addr cargo test --color never --workspace --test integration cli::transcript:: 2>&1 || result FAIL 0 "cli: cargo test ended with code $?"

python_clients cli
why=$(timeout 600 "$venv/bin/pip" install -q 'confluent-kafka[avro,json,protobuf]' 2>&1) ||
  missing "cli: the serializers cannot be installed: $(tail -1 <<< "$why")"
"$venv/bin/python" "$here/cli/schemas.py" "${OTTLA:-${CARGO_TARGET_DIR:-target}/debug/ottla}" "$addr"
