"""Points confluent-kafka-python's tests at the broker of compat/secured/run. Their own fixtures would download and start Apache Kafka."""
from os import environ

import pytest
from tests.integration.cluster_fixture import ByoFixture


@pytest.fixture
def kafka_cluster() -> ByoFixture:
    return cluster(environ["SECURED_ADMIN"], environ["SECURED_ADMIN_PASSWORD"])


@pytest.fixture
def sasl_cluster() -> ByoFixture:
    return cluster(environ["SECURED_USER"], environ["SECURED_PASSWORD"])


def cluster(user: str, password: str) -> ByoFixture:
    return ByoFixture({"bootstrap.servers": environ["SECURED_SASL_SSL"], "security.protocol": "SASL_SSL",
                       "ssl.ca.location": environ["SECURED_CA"], "sasl.mechanism": "PLAIN", "sasl.username": user, "sasl.password": password})
