# The rolling test with members that use ottla-client: eager, cooperative and KIP-848. It takes the same variables as rolling.sh.
# Needs Go and cargo.
. "$(dirname "${BASH_SOURCE[0]}")/rolling.sh"
