# Go programs of 2018 to 2020 (old-go/main.go), over sarama 1.19, sarama-cluster, kafka-go 0.3 and zap. Those over sarama run with
# its 1.26 too. Needs Go and its modules.
. "$(dirname "${BASH_SOURCE[0]}")/lib.sh"
needs old-go go
set -o pipefail
cd "$here/old-go" || exit 1

build() {  # MODFILE PROGRAM
  local why
  why=$(timeout 600 go list -modfile="$1" -deps . 2>&1 >/dev/null) || missing "old-go: its modules cannot be fetched: $(tail -1 <<< "$why")"
  go build -modfile="$1" -o "$2" . || exit 1
}
run() {  # PROGRAM SARAMA: runs the programs whose names come in
  local name label start out
  while read -r name; do
    label="old-go: ${name/#sarama:/sarama $2:}"
    wanted "$label" || continue
    [ -x "$1" ] || build "sarama-$2.mod" "$1"
    start=$EPOCHREALTIME; out=$(timeout 90 "$1" "$addr" "$name" 2>&1 </dev/null); report "$label" "$start" $? "$out"
  done
}

program=$CACHE/old-go
build go.mod "$program"; rm -f "$program-1.26"
"$program" "$addr" | run "$program" 1.19 || exit
"$program" "$addr" | grep '^sarama:' | run "$program-1.26" 1.26
