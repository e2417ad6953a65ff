"""Just enough of Kafka and MQTT to send prepared requests. Real clients would need gigabytes for this load."""
import gzip
import socket
import time
from struct import pack, unpack

TIMEOUT_SECONDS = 120


def text(it: str) -> bytes:
    return pack(">h", len(it)) + it.encode()


def sized(it: bytes) -> bytes:
    return pack(">i", len(it)) + it


def array(items: list[bytes]) -> bytes:
    return pack(">i", len(items)) + b"".join(items)


def varint(number: int) -> bytes:
    return bytes([number & 127 | 128]) + varint(number >> 7) if number > 127 else bytes([number])


def crc32c(data: bytes) -> int:
    table, crc = list(range(256)), 0xFFFFFFFF
    for _ in range(8):
        table = [it >> 1 ^ 0x82F63B78 * (it & 1) for it in table]
    for byte in data:
        crc = crc >> 8 ^ table[(crc ^ byte) & 255]
    return crc ^ 0xFFFFFFFF


def batch(value_bytes: int, is_compressed: bool = False) -> bytes:
    record, now = b"\0\0\0\2k" + varint(2 * value_bytes) + b"v" * value_bytes + b"\0", int(time.time() * 1000)
    record = varint(2 * len(record)) + record
    body = pack(">hiqqqhii", is_compressed, 0, now, now, -1, -1, -1, 1) + (gzip.compress(record) if is_compressed else record)
    return pack(">qiibI", 0, len(body) + 9, 0, 2, crc32c(body)) + body


def request(key: int, version: int, body: bytes) -> bytes:
    return sized(pack(">hhi", key, version, 1) + text("load") + body)


def produce(topic: str, partitions: int, records: bytes) -> bytes:
    data = array([pack(">i", it) + sized(records) for it in range(partitions)])
    return request(0, 7, pack(">hhi", -1, -1, 30000) + array([text(topic) + data]))


def fetch(topic: str, partitions: int, version: int = 4) -> bytes:
    """Reads from offset 0, with Java's default sizes. The version is at most 4."""
    limits = pack(">iii", -1, 500, 1) + pack(">i", 50 << 20) * (version >= 3) + b"\0" * (version >= 4)
    return request(1, version, limits + array([text(topic) + array([pack(">iqi", it, 0, 1 << 20) for it in range(partitions)])]))


def metadata() -> bytes:
    return request(3, 1, pack(">i", -1))


def join(group: str, metadata_bytes: int) -> bytes:
    protocols = array([text("any") + sized(bytes(metadata_bytes))])
    return request(11, 0, text(group) + pack(">i", 20000) + text("") + text("load") + protocols)


def mqtt(first: int, body: bytes) -> bytes:
    return bytes([first]) + varint(len(body)) + body


def connect(port: int) -> socket.socket:
    return socket.create_connection(("127.0.0.1", port), TIMEOUT_SECONDS)


def connect_mqtt(port: int) -> socket.socket:
    stream = connect(port)
    stream.sendall(mqtt(0x10, text("MQTT") + b"\4\2\0\0" + text("")))
    receive(stream, 4)
    return stream


def receive(stream: socket.socket, left: int, pause: float = 0) -> bytes:
    """Returns only the first bytes. It pauses for each 256 KiB."""
    start = b""
    while left:
        piece = stream.recv(min(left, 256 << 10))
        if not piece:
            raise ConnectionError("closed")
        start, left = (start + piece[:100])[:100], left - len(piece)
        time.sleep(pause * len(piece) / (256 << 10))
    return start


def call(stream: socket.socket, frame: bytes, pause: float = 0) -> bytes:
    stream.sendall(frame)
    return receive(stream, unpack(">i", receive(stream, 4))[0], pause)
