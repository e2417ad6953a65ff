# The requests of consoles in a browser, sent with the libraries that these use: kafbat UI and AKHQ with Kafka's Java client
# (consoles/Requests.java), Redpanda Console with franz-go (consoles/main.go). Needs a JDK of at least 17, Maven and Go.
. "$(dirname "${BASH_SOURCE[0]}")/lib.sh"
own_directory

checks() {  # LABEL COMMAND…: passes on the lines of a program whose checks are wanted
  local label="consoles: $1" result seconds name; shift
  while read -r result seconds name; do
    case $result in
      PASS|FAIL) ! wanted "$label: ${name%%, but *}" || result "$result" "$seconds" "$label: $name";;
      *) echo "$result $seconds $name";;
    esac
  done < <("$@" 2>&1 || echo "FAIL 0 the program ends in order, but it ended with code $?")
}

java_client() {  # CONSOLE RELEASE: the release of kafka-clients that the console uses
  local jars=$CACHE/old-java/kafka-clients-$2 label="$1 (kafka-clients $2)" why
  if [ ! -d "$jars" ]; then
    why=$(timeout 600 mvn -q -B -f "$here/../kafka/artifact.xml" dependency:copy-dependencies -Dartifact=kafka-clients -Drelease="$2" -DoutputDirectory="$jars.part" 2>&1) ||
      { result MISS 0 "consoles: $label: its jars cannot be fetched: $(head -c 300 <<< "$why" | tr '\n' ' ')"; return; }
    mv "$jars.part" "$jars"
  fi
  checks "$label" timeout 120 java -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -cp "$jars/*" \
    -Dorg.slf4j.simpleLogger.defaultLogLevel=off "$here/consoles/Requests.java" "$addr"
}

go_client() {
  local label="Redpanda Console (franz-go 1.21)" why
  cd "$here/consoles" || exit 1
  why=$(timeout 600 go mod download 2>&1) || { result MISS 0 "consoles: $label: its modules cannot be fetched: $(tail -1 <<< "$why")"; return; }
  go build -o "$dir/requests" . || exit 1
  checks "$label" timeout 120 "$dir/requests" "$addr"
}

if command -v javac >/dev/null && command -v mvn >/dev/null; then java_client "kafbat UI" 3.9.1; java_client AKHQ 3.6.2
else result MISS 0 "consoles: kafbat UI, AKHQ: javac or mvn is not installed"; fi
if command -v go >/dev/null; then go_client; else result MISS 0 "consoles: Redpanda Console: go is not installed"; fi
exit 0
