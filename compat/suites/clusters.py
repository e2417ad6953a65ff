"""For suites that need several clusters, or a single broker beside a cluster, under `compat/run --cluster`.

As a program, it creates a cluster and prints its variables, one NAME=VALUE a line.
"""
import os
import subprocess
import uuid

BROKER_COUNT = int(os.environ.get("BROKER_COUNT", 1))
IS_CLUSTER = BROKER_COUNT > 1
DATABASE, BUCKET = "OTTLA_SET_CLUSTER_DATABASE", "OTTLA_SET_CLUSTER_BUCKET"
# The command prefix that runs Ottla on a data directory.
SINGLE_OTTLA = ["env", "-u", DATABASE, "-u", BUCKET, os.environ["OTTLA"]]


def new_cluster() -> list[str]:
    """The variables of an empty cluster. Its database and its prefix have the same name, so `compat/run` finds and checks it."""
    name = f"cluster_{uuid.uuid4().hex[:12]}"
    subprocess.run(["psql", "-Xq", os.environ[DATABASE], "-c", f"CREATE DATABASE {name}"], check=True)
    return [f"{it}={os.environ[it].rpartition('/')[0]}/{name}" for it in (DATABASE, BUCKET)]


def ottla_in_new_cluster() -> list[str]:
    """Creates an empty cluster, and returns the command prefix that runs Ottla in it."""
    return ["env", *new_cluster(), os.environ["OTTLA"]]


if __name__ == "__main__":
    print(*new_cluster(), sep="\n")
