"""free_ports.py COUNT: prints free ports of 127.0.0.1. They are below those of outgoing connections, so they stay free during a restart."""
import random
import socket
import sys
from contextlib import suppress

wanted = int(sys.argv[1])
ports: list[int] = []
for port in random.sample(range(10_000, 20_000), 1000):
    with suppress(OSError), socket.create_server(("127.0.0.1", port)):
        ports.append(port)
    if len(ports) == wanted:
        print(*ports)
        sys.exit()
sys.exit("too few ports are free")
