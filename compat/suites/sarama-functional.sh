# sarama's own functional tests, against five brokers behind toxiproxy. The suite starts these brokers itself, with the settings of
# sarama's compose file. The tests have the ports 29091 to 29095 built in. Needs `compat/run --cluster`, Go and its modules, and flock.
. "$(dirname "${BASH_SOURCE[0]}")/lib.sh"
suite=sarama-functional sarama=github.com/IBM/sarama module=$CACHE/sarama-functional
is_cluster || skip_suite "$suite: it needs --cluster"
needs "$suite" go flock

mkdir -p "$module"; cd "$module" || exit 1
if [ ! -x tests ]; then
  rm -f go.mod go.sum
  why=$({ go mod init compat && timeout 600 go get -t $sarama@v1.61.1 &&
    GOBIN=$module timeout 600 go install github.com/Shopify/toxiproxy/v2/cmd/server@v2.12.0; } 2>&1) ||
    missing "$suite: its modules cannot be fetched: $(tail -1 <<< "$why")"
  go test -mod=mod -c -vet=off -tags functional -o tests $sarama || exit 1
fi
# The package also has unit tests, which need no broker.
run=()
while read -r name; do wanted "$suite: $name" && run+=("$name"); done < <(
  sed -n 's/^func \(Test[^(]*\)(t \*testing.T).*/\1/p' "$(go list -m -f '{{.Dir}}' $sarama)"/functional_*_test.go)
[ ${#run[@]} -gt 0 ] || exit 0

own_directory
export PATH=$here/$suite:$PATH LOGS=$CACHE/logs/$suite.broker
read -r -a ports < <(python3 "$here/../free_ports.py" 6)
proxy=
trap 'kill -KILL $proxy $(cat "$dir"/*.pid 2>/dev/null) 2>/dev/null; rm -rf "$dir"' EXIT
proxies=()
for n in 1 2 3 4 5; do
  python3 -c "import socket; socket.create_server(('127.0.0.1', 2909$n))" 2>/dev/null || missing "$suite: port 2909$n is taken"
  proxies+=("{\"name\": \"kafka$n\", \"listen\": \"127.0.0.1:2909$n\", \"upstream\": \"127.0.0.1:${ports[n]}\", \"enabled\": true}")
  echo "${ports[n]}" > $n.port; : > "$LOGS-$n"
done
(IFS=,; echo "[${proxies[*]}]") > proxies.json
LOG_LEVEL=error "$module/server" -host 127.0.0.1 -port "${ports[0]}" -config proxies.json > "$CACHE/logs/$suite.toxiproxy" 2>&1 &
proxy=$!; disown
for n in 1 2 3 4 5; do docker compose start kafka-$n || exit 1; done

TOXIPROXY_ADDR=http://127.0.0.1:${ports[0]} KAFKA_VERSION=4.3.1 \
  go tool test2json -t "$module/tests" -test.v=test2json -test.timeout 20m -test.run "^($(IFS='|'; echo "${run[*]}"))\$" |
  sed -u "s/\"Test\":\"/&$suite: /"

for n in 1 2 3 4 5; do docker compose stop kafka-$n; done
panic=$(grep -h -m1 'panicked at' "$LOGS"-?) && result FAIL 0 "$suite: the brokers do not panic: $panic"
exit 0                                                                      # the lines above say what failed
