"""avro_pairs.py COUNT SEED: runs AvroPairs.java against a registry."""
import sys

from steps import brokers, check, output

with brokers("pairs") as (_, registries), check("the verdicts equal those of Avro's Java library"):
    # Many generated schemas have an unusable default, like schemas in real registries. Java parses them without validation too.
    # Java also ignores logical types, as only the policy LENIENT does.
    registries[0].call("PUT", "/config", {"validateNewSchemas": False, "compatibilityPolicy": "LENIENT"})
    print("#", output("java", "-Xmx256m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "AvroPairs", *sys.argv[1:], registries[0].url), end="")
