# TLS, authentication and permissions, against brokers that compat/secured/run starts: the checks of security/check.py with each client
# library, the transcripts security/*.txt, and the libraries' own security tests. Needs Python 3.9 and OpenSSL 3. A library counts as
# missing if its language is not installed.
. "$(dirname "${BASH_SOURCE[0]}")/lib.sh"
[ -n "${OTTLA:-}${KAFKA_VERSION:-}" ] || skip_suite "security: it starts its own broker, so use --kafka VERSION instead of --broker"
needs security openssl
[ -n "${OTTLA:-}" ] || broker_jars security "$KAFKA_VERSION"
export PYTHONPATH=$here/../secured:$here/python PYTHONDONTWRITEBYTECODE=1

"$here/../secured/run" --name security bash "$here/security/clients.sh" none || exit
# The libraries' own tests have this user and this password built in, and they expect a broker without ACLs.
if [[ "security: own tests: " =~ ${ONLY:-} || $ONLY == *"own tests"* ]]; then
  if is_cluster; then                                                       # the first cluster keeps its users and ACLs
    variables=$(python3 "$here/clusters.py") || exit
    export $variables
  fi
  "$here/../secured/run" --name security-own-tests --user sasl_user --admin-password admin-secret --no-acls \
    --set allow.everyone.if.no.acl.found=true bash "$here/security/own-tests.sh" none || exit
fi
[ -z "${OTTLA:-}" ] || result PASS 0 "security: the broker stops in order, and its log contains no password or token"
