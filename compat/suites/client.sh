# Our own client against a broker: the tests broker, admin_broker, groups and transactions of crates/client, which run
# against Ottla in `cargo test`. With --broker they run against Apache Kafka: 4.4, or an older one
# (KAFKA_VERSION=3.9.1 compat/kafka/start.sh).
# Before Kafka 4.0, set OTTLA_NO_KIP848=1. ACLs are tested in full only if the broker has an authorizer and
# super.users=User:ANONYMOUS. Needs cargo.
. "$(dirname "${BASH_SOURCE[0]}")/lib.sh"
needs client cargo
cd "$here/../.." || exit 1
# The filters would match tests of other crates too.
OTTLA_BROKER=$addr cargo test --color never -p ottla-client --test integration -- broker:: groups:: --skip consumer_broker:: 2>&1
