"""go_client.py TEST_PROGRAM PACKAGE_DIRECTORY: confluent-kafka-go's own test of its registry client."""
import json
import sys
from pathlib import Path

from steps import brokers, check, output

with brokers("go") as (_, registries), check("confluent-kafka-go's own test"):
    # The test reads ../kafka/testconf.json and ./test.
    Path("kafka").mkdir()
    Path("kafka/testconf.json").write_text(json.dumps({"SchemaRegistryURL": registries[0].url}))
    Path("kafka/test").symlink_to(Path(sys.argv[2], "test"))
    output(sys.argv[1], "-test.run=^TestClient$", directory="kafka")
    assert registries[-1].call("GET", "/subjects?deleted=true"), "the test has used its mock"
