"""read_with.py CLIENT [ADDR TOPIC]: installs a client of old-python/clients.py, and prints the values that it reads."""
import sys
import time

from clients import CLIENTS, MODERN, Program

client = next(it for it in [MODERN, *CLIENTS] if it.name == sys.argv[1])
client.install()
if sys.argv[2:]:
    address, topic = sys.argv[2:]
    program, count = Program(client, address), 0
    program.join(topic, topic)
    while True:
        for value in program.status(topic)["values"][count:]:
            print(value, flush=True)
            count += 1
        time.sleep(0.1)
