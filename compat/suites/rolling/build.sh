# Sourced after lib.sh: builds the programs of the suites rolling, rolling-client and moving.

build_go() {  # SUITE DIRECTORY OUTPUT
  local why
  needs "$1" go
  why=$(timeout 600 go -C "$here/$2" mod download 2>&1) || missing "$1: its modules cannot be fetched: $(tail -1 <<< "$why")"
  go -C "$here/$2" build -o "$3" . || exit 1
}

# Sets OTTLA_MEMBER to the member that uses ottla-client, unless it names one already. Call it in the root of the checkout.
build_our_member() {  # SUITE
  if [ -z "${OTTLA_MEMBER:-}" ]; then
    needs "$1" cargo
    cargo build --quiet --workspace --example compat_member || exit 1       # --workspace reuses the build of the tests
    OTTLA_MEMBER=${CARGO_TARGET_DIR:-target}/debug/examples/compat_member
  fi
  OTTLA_MEMBER=$(realpath "$OTTLA_MEMBER")
}
