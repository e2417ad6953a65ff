# The programs of docs/start/first-program.md, taken unchanged from the page. They connect to localhost:9092, so that port has to be
# free. The clients are those of the suites rolling, tools, old-python and kafkajs. Needs Go, a JDK of at least 17, Maven, Python 3.9
# and Node 18, and cargo unless examples/first_program is beside the binary.
. "$(dirname "${BASH_SOURCE[0]}")/lib.sh"
[ -n "${OTTLA:-}" ] || skip_suite "first-program: its programs have a fixed address; leave out --broker"
root=$here/../..
own_directory

block() { page_blocks start/first-program.md "$1"; }                        # KIND

# Each of these prepares a program, and leaves its command in $program.
with_go() {
  local why
  needs "$name" go
  block go > main.go; cp "$here"/rolling/go.{mod,sum} .
  why=$(timeout 600 go mod download 2>&1) || missing "$name: its modules cannot be fetched: $(tail -1 <<< "$why")"
  program=(go run .)
}
with_java() {
  needs "$name" javac; kafka_libs "$name"
  block java > First.java
  program=(java -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -cp "$(printf '%s:' "$libs"/{kafka-clients,slf4j-api}-*.jar)" First.java)
}
with_python() {
  local found
  found=$(CACHE=$CACHE PYTHONPATH=$here/old-python python3 -B -c 'from clients import MODERN; print(MODERN.install(), MODERN.interpreter(), sep="\n")' 2>&1) ||
    missing "$name: $(tail -1 <<< "$found")"
  block python > first.py
  program=(env "PYTHONPATH=$(head -1 <<< "$found")" "$(tail -1 <<< "$found")" first.py)
}
with_javascript() {
  local modules=$CACHE/node/node_modules why
  needs "$name" node npm
  [ -d "$modules/kafkajs" ] || why=$(timeout 600 npm install --no-fund --no-audit --prefix "$CACHE/node" kafkajs@2.2.4 2>&1) ||
    missing "$name: kafkajs cannot be installed: $(head -1 <<< "$why")"
  block js > first.mjs; ln -s "$modules" .
  program=(node first.mjs)
}
with_rust() {
  diff <(block rust) "$root/crates/client/examples/first_program.rs" || { result FAIL 0 "$name: the page differs from the example"; exit 0; }
  program=("$(dirname "$OTTLA")/examples/first_program")
  [ ! -x "${program[0]}" ] || return 0
  needs "$name" cargo; cd "$root" || exit 1
  cargo build --quiet --workspace --example first_program || exit 1         # --workspace reuses the build of the tests
  program=("${CARGO_TARGET_DIR:-target}/debug/examples/first_program")
}

ottla() { "$OTTLA" "$@" --bootstrap "$addr"; }

greets_and_commits() {  # LANGUAGE
  local printed lag
  printed=$(timeout 300 "${program[@]}") || { echo "it ended with code $?"; return 1; }
  [ "$printed" = "Hello from $1" ] || { echo "it printed '$printed'"; return 1; }
  lag=$(ottla group list -o plain | awk -F'\t' '$1 == "first" { print $NF }')
  [ "$lag" = 0 ] || { echo "the lag of its group is '$lag'"; return 1; }
}

check() (  # LANGUAGE: a subshell, so that a missing client ends only this check
  name="first-program: $1" start=$EPOCHREALTIME
  wanted "$name" || exit 0
  "with_${1,,}"
  output=$(greets_and_commits "$1" 2>&1)
  report "$name" "$start" $? "$output"
)

ottla topic create hello >/dev/null || exit
code=0
for language in Go Java Python JavaScript Rust; do check "$language" || code=1; done
exit $code
