# Our own client with TLS and each SASL mechanism, against a broker that compat/secured/run starts:
# crates/client/tests/security/external.rs. Needs cargo, Python 3.9 and OpenSSL 3.
. "$(dirname "${BASH_SOURCE[0]}")/lib.sh"
[ -n "${OTTLA:-}${KAFKA_VERSION:-}" ] || skip_suite "client-security: it starts its own broker, so use --kafka VERSION instead of --broker"
needs client-security cargo openssl
[ -n "${OTTLA:-}" ] || broker_jars client-security "$KAFKA_VERSION"
cd "$here/../.." || exit 1
"$here/../secured/run" --name client-security cargo test --color never --workspace --test integration -- --ignored security::external:: 2>&1
