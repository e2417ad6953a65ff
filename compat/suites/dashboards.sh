# Prometheus scrapes with the configuration of docs/run/dashboards.md, and answers queries as dashboards for Kafka make them:
# dashboards/check.py. The suite starts its own brokers. Needs Prometheus, or apt-get to fetch it.
. "$(dirname "${BASH_SOURCE[0]}")/lib.sh"
name='dashboards: Prometheus finds the right values under the names of the exporters'
wanted "$name" || exit 0
[ -n "${OTTLA:-}" ] || skip_suite "dashboards: it tests only Ottla"
own_directory
prometheus=$(command -v prometheus || echo "$CACHE/prometheus/usr/bin/prometheus")
if [ ! -x "$prometheus" ]; then  # The package is only unpacked, because installing it would start a service.
  download() { timeout 300 apt-get download -q prometheus; }
  why=$({ { download || { timeout 120 apt-get update -q && download; }; } && dpkg-deb -x prometheus_*.deb unpacked &&
    mv unpacked "$CACHE/prometheus"; } 2>&1) || missing "dashboards: Prometheus cannot be fetched: $(tail -1 <<< "$why")"
fi
page_blocks run/dashboards.md yaml 1 > manual.yaml
start=$EPOCHREALTIME
output=$(PYTHONPATH=$here timeout 240 python3 -B "$here/dashboards/check.py" "$prometheus" "$(python3 "$here/../free_ports.py" 1)" 2>&1)
report "$name" "$start" $? "$output"
