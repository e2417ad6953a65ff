"""The adapter for mosquitto_pub and mosquitto_sub. adapter.py describes the commands."""
import subprocess
import threading

from adapter import PROPERTIES, Fields, say, serve
from brokers import run

FORMAT = "topic=%t\tpayload=%p\tqos=%q\tretain=%r"
FORMAT_OF_PROPERTIES = "\ttype=%C\tresponse=%R\tcorrelation=%D\tutf8=%F\texpiry=%E\tuser=%P"
options: dict[str, list[str]] = {}
subscribers: dict[str, "subprocess.Popen[str]"] = {}


def connect(fields: Fields) -> None:
    id, version = fields["id"], {"3": "31", "4": "311", "5": "5"}[fields["version"]]
    common = options[id] = ["-h", "127.0.0.1", "-p", fields["port"], "-V", version, "-i", id]
    for name, flag in (("user", "-u"), ("password", "-P"), ("ca", "--cafile")):
        if name in fields:
            common += [flag, fields[name]]
    if "will" in fields:
        common += ["--will-topic", fields["will"], "--will-payload", "gone", "--will-qos", "1"]
    if not fields["filters"] and "keep" not in fields:
        run("mosquitto_pub", *common, "-t", "hello", "-n")  # A publisher connects for each command. This shows whether it can.
        return
    # mosquitto_sub needs a filter, also to resume a session.
    filters = [word for each in fields["filters"].split(",") for word in ("-t", each or "unused")]
    form = f"message\tid={id}\t{FORMAT}{FORMAT_OF_PROPERTIES if version == '5' else ''}"
    command = ["stdbuf", "-oL", "mosquitto_sub", *common, *filters, "-q", fields["qos"], "-d", "-F", form, *(["-c"] if "keep" in fields else [])]
    process = subscribers[id] = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, text=True)
    ready = threading.Event()

    def read() -> None:
        for line in process.stdout or []:
            if line.startswith("message\t"):
                say(line.rstrip("\n"))
            elif "SUBACK" in line:
                ready.set()

    threading.Thread(target=read, daemon=True).start()
    assert ready.wait(10), "mosquitto_sub got no SUBACK"


def publish(fields: Fields) -> None:
    command = ["mosquitto_pub", *options[fields["id"]], "-t", fields["topic"], "-q", fields["qos"], *(["-r"] if "retain" in fields else [])]
    if "properties" in fields:
        for words in (
            ["content-type", PROPERTIES["type"]], ["response-topic", PROPERTIES["response"]], ["correlation-data", PROPERTIES["correlation"]],
            ["payload-format-indicator", "1"], ["message-expiry-interval", "600"],
            *(["user-property", *pair.split(":")] for pair in PROPERTIES["user"].split()),
        ):
            command += ["-D", "publish", *words]
    payloads = fields["payloads"]
    if "," in payloads:
        run(*command, "-l", stdin=payloads.replace(",", "\n") + "\n")
    else:
        run(*command, *(["-m", payloads] if payloads else ["-n"]))


def disconnect(fields: Fields) -> None:
    if process := subscribers.pop(fields["id"], None):
        process.terminate()
        process.wait()


serve(connect=connect, publish=publish, disconnect=disconnect)
