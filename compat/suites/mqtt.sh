# Five MQTT clients: mosquitto_pub and mosquitto_sub, paho-mqtt, MQTT.js, HiveMQ's Java client and paho.golang. Two of them also use
# WebSocket, MQTT.js also runs in Chromium, and Mosquitto connects as a bridge. mqtt/check.py has the checks, and starts a broker for each
# client: Ottla, or Debian's Mosquitto with MQTT_BROKER=mosquitto. Needs Python 3.9 with venv, OpenSSL 3 and the clients' languages.
# Takes kcat, mosquitto, mosquitto-clients and chromium-headless-shell from apt if they are missing.
. "$(dirname "${BASH_SOURCE[0]}")/lib.sh"
export MQTT_BROKER=${MQTT_BROKER:-ottla} PATH=$PATH:/usr/sbin PYTHONDONTWRITEBYTECODE=1
case $MQTT_BROKER in
  ottla) [ -n "${OTTLA:-}" ] || skip_suite "mqtt: it starts its own brokers"; install_kcat mqtt;;
  mosquitto) needs mqtt mosquitto;;
  *) echo "MQTT_BROKER must be ottla or mosquitto"; exit 2;;
esac
needs mqtt openssl
source=$here/mqtt cache=$CACHE/mqtt; mkdir -p "$cache"
own_directory

fetch() {  # COMMAND…: the client is missing if the command fails
  local why
  why=$(timeout 600 "$@" 2>&1) || missing "mqtt: $client: it cannot be fetched: $(tail -c 300 <<< "$why" | tr '\n' ' ')"
}

from_apt() {  # PROGRAM PACKAGE
  local install="apt-get install -y -q -o DPkg::Lock::Timeout=120 --no-install-recommends $2"
  command -v "$1" >/dev/null || fetch sh -c "$install || { apt-get update -q && $install; }"
}

# Installs only the package's dependencies, because the package itself would start a service on port 1883.
unpack_mosquitto() {  # DIRECTORY
  apt-get download -q mosquitto || { apt-get update -q; apt-get download -q mosquitto; }
  apt-get satisfy -y -q -o DPkg::Lock::Timeout=120 --no-install-recommends "$(dpkg-deb --field mosquitto_*.deb Depends)"
  dpkg-deb --extract mosquitto_*.deb "$1"
}

# Each of these gets a client, and leaves the command of its adapter in $adapter.
with_mosquitto() {
  from_apt mosquitto_sub mosquitto-clients
  adapter=(python3 "$source/with_mosquitto.py")
}
with_paho() {
  local venv=$cache/paho-mqtt-2.2.0
  "$venv/bin/python" -c 'import paho.mqtt' 2>/dev/null || { fetch python3 -m venv "$venv"; fetch "$venv/bin/pip" install -q paho-mqtt==2.2.0; }
  python=$venv/bin/python adapter=("$venv/bin/python" "$source/with_paho.py")
}
with_bridge() {
  PATH=$PATH:$cache/mosquitto/usr/sbin
  command -v mosquitto >/dev/null || fetch bash -ec "$(declare -f unpack_mosquitto); unpack_mosquitto \"\$0\"" "$cache/mosquitto"
  with_paho
}
with_mqtt_js() {
  prefix=$cache/mqtt.js-5.17.0
  needs "mqtt: $client" node npm
  [ -d "$prefix/node_modules/mqtt" ] || fetch npm install --no-fund --no-audit --prefix "$prefix" mqtt@5.17.0
  adapter=(env "NODE_PATH=$prefix/node_modules" node "$source/with_mqtt.js")
}
with_chromium() {  # The console's tests have Puppeteer in their lock file.
  local root=$here/../..
  export CHROMIUM=${CHROMIUM:-/usr/bin/chromium-headless-shell}
  with_mqtt_js; from_apt "$CHROMIUM" chromium-headless-shell; fetch "$root/.ci/install-npm-packages"
  # A killed browser leaves its profile in TMPDIR.
  adapter=(env "NODE_PATH=$prefix/node_modules:$root/internal/frontends/http/console-tests/node_modules" "TMPDIR=$dir" node "$source/with_chromium.js")
}
with_hivemq() {
  local jars=$cache/hivemq-1.3.7
  needs "mqtt: $client" javac mvn
  if [ ! -d "$jars" ]; then
    fetch mvn -q -B -f "$source/pom.xml" dependency:copy-dependencies -Drelease=1.3.7 -DoutputDirectory="$jars.part"
    mv "$jars.part" "$jars"
  fi
  javac -cp "$jars/*" -d "$dir" "$source/WithHiveMq.java" || exit 1
  adapter=(java -Xmx128m -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -cp "$dir:$jars/*" WithHiveMq)
}
with_paho_golang() {
  needs "mqtt: $client" go; fetch go -C "$source" mod download
  go -C "$source" build -o "$cache/paho.golang" . || exit 1
  adapter=("$cache/paho.golang")
}

client() (  # NAME FUNCTION: a subshell, so that a skip ends only this client
  client=$1 python=python3
  checks=$(python3 "$source/check.py" "$client") || exit
  [ -n "$checks" ] || exit 0
  "$2"
  "$python" "$source/check.py" "$client" "${adapter[@]}"
)

code=0
client mosquitto with_mosquitto || code=1
client paho-mqtt with_paho || code=1
client MQTT.js with_mqtt_js || code=1
client HiveMQ with_hivemq || code=1
client paho.golang with_paho_golang || code=1
client "paho-mqtt over WebSocket" with_paho || code=1
client "MQTT.js over WebSocket" with_mqtt_js || code=1
client "MQTT.js in Chromium" with_chromium || code=1
client "Mosquitto's bridge" with_bridge || code=1
exit $code
