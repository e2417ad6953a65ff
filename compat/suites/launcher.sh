# Finds and starts Ottla for the shell scripts. launcher.py does the same for Python.
launcher=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)/launcher.py

free_ports() { python3 "$launcher" "$1"; }                                  # COUNT: prints so many free ports in a row

# Makes OTTLA an absolute path. If it is empty, builds the release binary in the working directory.
find_ottla() {
  if [ -z "$OTTLA" ]; then
    command -v cargo >/dev/null || { echo "cargo is not installed, and OTTLA names no binary" >&2; exit 77; }
    cargo build --quiet --release -p ottla || exit 1
    OTTLA=${CARGO_TARGET_DIR:-target}/release/ottla
  fi
  [ -x "$OTTLA" ] || { echo "no binary at $OTTLA" >&2; exit 1; }
  OTTLA=$(realpath "$OTTLA")
}

# Starts a broker or a gateway that appends to the log, and waits until it listens. Leaves its process in $launched and its address in
# $addr. A broker with --data ignores the cluster of `compat/run --cluster`. A process that does not start in time is killed.
launch() {  # LOG serve|gateway FLAG…
  local before alone=()
  [[ " $* " != *' --data '* ]] || alone=(-u OTTLA_SET_CLUSTER_DATABASE -u OTTLA_SET_CLUSTER_BUCKET)
  : >> "$1"; before=$(wc -l < "$1")
  env "${alone[@]}" "$OTTLA" "${@:2}" >> "$1" 2>&1 &
  launched=$!
  for _ in $(seq 600); do
    addr=$(awk -v before="$before" 'NR > before && /^ *listening on/ { print $3; exit }' "$1")
    [ -z "$addr" ] || return 0
    kill -0 "$launched" 2>/dev/null || return 1
    sleep 0.1
  done
  kill -KILL "$launched"
  return 1
}
