# Listeners, transactions and retry topics of Spring for Apache Kafka, while the brokers are killed (spring/check.py). The suite
# starts its own brokers. Needs a JDK of at least 17, Maven, and Python 3.9 with venv.
. "$(dirname "${BASH_SOURCE[0]}")/lib.sh"
name="spring: listeners, transactions and retry topics handle each record across kills"
wanted "$name" || exit 0
[ -n "${OTTLA:-}" ] || skip_suite "spring: it starts brokers itself; leave out --broker"
needs spring javac; application_jars spring; python_clients spring; own_directory
quick_javac -proc:none -parameters -d classes -cp "$jars/*" "$here/spring/Shop.java" || exit 1
application_check "$name" spring "$here/spring/check.py" "$dir/classes:$jars/*"
