# Gateways in front of the listeners of compat/secured/run: first they log in for their clients, then they pass logins on.
. "$(dirname "${BASH_SOURCE[0]}")/lib.sh"
own_processes
export PYTHONPATH=$here/../secured:$here/python PYTHONDONTWRITEBYTECODE=1
trust=(-X "ssl.ca.location=$SECURED_CA")
tls=(-X security.protocol=SSL "${trust[@]}" --set "ssl.keystore.location=$(dirname "$SECURED_CA")/broker.pem")

printf '%s\n' sasl.mechanism=SCRAM-SHA-512 "sasl.username=$SECURED_USER" "sasl.password=$SECURED_PASSWORD" > login
start_gateway login -b "$SECURED_SASL_SSL" -F login -X security.protocol=SASL_SSL "${trust[@]}"
through "the gateway logs in, with TLS: " old-go/run 'sarama 1\.19'
stop_gateway login
start_gateway sessions -b "$SECURED_REAUTH" -F login -X security.protocol=SASL_PLAINTEXT
through "the gateway logs in, sessions of 3 s: " old-go/run sarama-cluster
stop_gateway sessions

replace() {  # LISTENER FLAG…: the checks get a gateway instead of this listener
  local variable=SECURED_$1
  start_gateway "$1" -b "${!variable}" "${@:2}"
  export "$variable=$addr"
}
replace SSL "${tls[@]}"
replace SASL_SSL "${tls[@]}"
replace MTLS "${tls[@]}" -X "ssl.certificate.location=$SECURED_CERTIFICATE" -X "ssl.key.location=$SECURED_KEY" \
  --set ssl.client.auth=required --set "ssl.truststore.location=$SECURED_CA"
# These checks put a relay before one port, which must be the one in the metadata. So they get the port of the broker.
for listener in SASL_PLAINTEXT REAUTH; do
  read -r port _ < <(free_ports 4)
  LISTEN=127.0.0.1:$port replace $listener
  "$OTTLA" topic list -b "$addr" -F login -X security.protocol=SASL_PLAINTEXT > /dev/null
  export SECURED_{,ALL_}"$listener=127.0.0.1:$((port + 1))"
done
through "" security/clients.sh '^security: (sarama|confluent-kafka)'
