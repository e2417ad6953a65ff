"""Which checks are to run. The environment variable ONLY says so."""
import os, re

def wanted(name):
    return re.search(os.environ.get("ONLY", ""), name)
