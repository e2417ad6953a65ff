# A group of four moves member by member from librdkafka, sarama and Java to ottla-client (rolling/move.go says how).
# Needs Go, cargo, Python with venv, a JDK and Maven.
. "$(dirname "${BASH_SOURCE[0]}")/lib.sh"
. "$here/rolling/build.sh"
build_go moving rolling "$CACHE/rolling"
build_our_member moving
own_directory

move() { "$CACHE/rolling" move "$addr" "$OTTLA_MEMBER" "$@"; }              # LIBRARY COMMAND…

# Each library has a subshell, so that a missing one skips only its own checks.
(
  python_clients "moving: librdkafka"
  move librdkafka "$venv/bin/python" "$here/moving/member.py"
) && (
  build_go "moving: sarama" moving/sarama "$CACHE/moving-sarama"
  move sarama "$CACHE/moving-sarama"
) && (
  needs "moving: Java" javac
  kafka_libs "moving: Java"; quiet_log4j log4j2.properties
  javac -proc:none -cp "$libs/*" -d . "$here/moving/Member.java" &&
    move Java java -Xmx128m -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -cp ".:$libs/*" Member
)
