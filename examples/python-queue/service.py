"""A web service that answers at once, and leaves the slow work to a queue."""
import json
import subprocess
import sys
import threading
import urllib.request
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import worker

RECORDS = "http://127.0.0.1:9080/api/v1/topics/emails/records"
EMAIL_BYTES_MAX = 100_000


def add_job(text: str) -> None:
    """Returns when the job is on the broker's disk."""
    body = json.dumps({"records": [{"value": text}]}).encode()
    request = urllib.request.Request(RECORDS, body, {"Content-Type": "application/json"})
    urllib.request.urlopen(request, timeout=10).close()


class Handler(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        length = self.headers.get("Content-Length", "0")
        if not length.isdecimal() or int(length) > EMAIL_BYTES_MAX:
            return self.send_error(HTTPStatus.REQUEST_ENTITY_TOO_LARGE)
        try:
            add_job(self.rfile.read(int(length)).decode(errors="replace"))
        except OSError:
            return self.send_error(HTTPStatus.SERVICE_UNAVAILABLE, "The broker has not taken the job")
        self.send_response(HTTPStatus.ACCEPTED)
        self.end_headers()


def main() -> None:
    # The command adds only what is missing, so each start can run it.
    subprocess.run(["ottla", "queue", "create", "emails"], check=True)
    # A real service would run its workers as processes of their own.
    threading.Thread(target=worker.work, daemon=True).start()
    server = ThreadingHTTPServer(("127.0.0.1", int(sys.argv[1]) if sys.argv[1:] else 8000), Handler)
    print(f"listening on http://127.0.0.1:{server.server_port}", flush=True)
    server.serve_forever()


if __name__ == "__main__":
    main()
