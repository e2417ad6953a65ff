# The tests of franz-go, rskafka and confluent-kafka-python that need a secured broker. Needs the variables of compat/secured/run.
. "$(dirname "${BASH_SOURCE[0]}")/../lib.sh"
label="security: own tests"

# A test that skips itself also ends with code 0. So its output must say that it passed.
check() {  # NAME PASSED COMMAND…
  local start=$EPOCHREALTIME out
  wanted "$label: $1" || return 0
  out=$(timeout 600 "${@:3}" 2>&1) && [[ $out == *"$2"* ]]
  report "$label: $1" "$start" $? "$out"
}

kgo_test() { check "kgo $1, $2" "--- PASS: $1 " go test -count=1 -v -run "^$1\$" github.com/twmb/franz-go/pkg/kgo; }  # TEST VARIANT

kgo() {
  kgo_module "$label: kgo"
  export KGO_SEEDS=$SECURED_MTLS KGO_TEST_TLS=ca:$SECURED_CA,cert:$SECURED_CERTIFICATE,key:$SECURED_KEY
  export KGO_TEST_SCRAM_SEEDS=$SECURED_SASL_PLAINTEXT KGO_TEST_RF=1 KGO_LOG_LEVEL=none KGO_TEST_RECORDS=5000
  for bits in 512 256; do
    export KGO_TEST_SCRAM=$SECURED_USER:$SECURED_PASSWORD:$bits
    kgo_test TestSCRAMAuth SCRAM-SHA-$bits
  done
  kgo_test TestSCRAMAuthBadCredentials SCRAM-SHA-256
  kgo_test TestGroupETL "client certificate"
}

rskafka() {
  CRATE_UPDATE=rsasl crate_source rskafka 0.6.0
  # test_tls reads three files in /tmp. In our copy, it reads them in its working directory.
  ! grep -q '"/tmp/' tests/client.rs || sed -i 's|"/tmp/|"|' tests/client.rs
  ln -sf "$SECURED_CA" cluster-ca.crt; ln -sf "$SECURED_CERTIFICATE" ca.crt; ln -sf "$SECURED_KEY" ca.key
  export TEST_INTEGRATION=1 TEST_BROKER_IMPL=kafka KAFKA_CONNECT=$SECURED_MTLS KAFKA_SASL_CONNECT=$SECURED_SASL_PLAINTEXT
  for name in test_sasl test_tls; do
    check "rskafka $name" " 1 passed" cargo test -q --features full --test client -- --include-ignored --exact $name
  done
}

confluent() {
  python_clients "$label: confluent-kafka-python"; confluent_tests "$label: confluent-kafka-python"
  cp "$here/security/confluent_fixtures.py" tests/integration/admin/conftest.py
  for name in test_user_scram_credentials test_basic_operations test_describe_operations; do
    check "confluent-kafka-python $name" "1 passed" "$venv/bin/python" -m pytest -q --tb=short --show-capture=no --disable-warnings \
      "tests/integration/admin/$name.py::$name"
  done
}

(kgo) && (rskafka) && (confluent)
