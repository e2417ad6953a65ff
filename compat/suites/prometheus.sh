# Prometheus's Python client parses /metrics: prometheus/check.py. The suite starts its own brokers. Needs Python 3.9 with venv.
. "$(dirname "${BASH_SOURCE[0]}")/lib.sh"
name='prometheus: its parser reads the metrics' venv=$CACHE/venv-prometheus
wanted "$name" || exit 0
[ -n "${OTTLA:-}" ] || skip_suite "prometheus: it tests only Ottla"
if ! "$venv/bin/python" -c 'import prometheus_client' 2>/dev/null; then
  why=$({ python3 -m venv "$venv" && timeout 600 "$venv/bin/pip" install -q prometheus-client==0.21.1; } 2>&1) ||
    missing "prometheus: its package cannot be installed: $(tail -1 <<< "$why")"
fi
own_directory; start=$EPOCHREALTIME
output=$(PYTHONPATH=$here timeout 120 "$venv/bin/python" -B "$here/prometheus/check.py" 2>&1)
report "$name" "$start" $? "$output"
