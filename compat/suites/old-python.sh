# Client libraries of 2014 to 2021 from Python: kafka-python, aiokafka, pykafka, confluent-kafka (librdkafka), also with the
# settings that make them speak to brokers of 0.8 to 0.10; each alone, and together with a library of today. Needs Python 3.9,
# and for the old ones 2.7, 3.6, 3.7 and 3.8, each with pip: from PATH or pyenv. A library without its Python counts as missing.
. "$(dirname "${BASH_SOURCE[0]}")/lib.sh"
export CACHE
exec python3 -B "$here/old-python/check.py" "$addr"
