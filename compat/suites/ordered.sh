# Ordered topics (ordered/): histories of producers under Porcupine, each client on a view, admin clients, and a ledger. It starts
# brokers itself. Needs Go, a JDK of at least 17, Maven, Python 3.9 with venv, and the clients' languages.
. "$(dirname "${BASH_SOURCE[0]}")/lib.sh"
[ -n "${OTTLA:-}" ] || skip_suite "ordered: it starts brokers itself; leave out --broker"
python_clients ordered; own_directory
export CACHE LOGS=$CACHE/logs/ordered PYTHONDONTWRITEBYTECODE=1 PYTHONPATH=$here:$here/mirror:$here/old-python
rm -rf "$LOGS"; mkdir -p "$LOGS"
"$venv/bin/python" "$here/ordered/check.py"
