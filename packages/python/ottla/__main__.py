"""`python -m ottla` runs the command, even if its directory is not in PATH."""

import os
import sys

from . import OttlaError, find_binary

if __name__ == "__main__":
    try:
        os.execvp(find_binary(), ["ottla", *sys.argv[1:]])
    except (OttlaError, OSError) as error:
        sys.exit(f"ottla: {error}")
