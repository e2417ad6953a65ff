# Runs Kafka's programs for administration as in admin/*.txt, and compares what they print. Needs a JDK of at least 17, Maven, Kafka's
# jars and Python. Deletes all consumer groups of the broker.
. "$(dirname "${BASH_SOURCE[0]}")/lib.sh"
own_directory; transcripts admin "$addr"
