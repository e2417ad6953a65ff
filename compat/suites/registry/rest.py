"""A client for the REST API of a schema registry."""
import json
from typing import Any, NamedTuple
from urllib.error import HTTPError
from urllib.request import ProxyHandler, Request, build_opener

WITHOUT_PROXY = build_opener(ProxyHandler({}))


class Registry(NamedTuple):
    url: str

    def answer(self, method: str, path: str, body: Any = None) -> tuple[int, Any]:
        """The status and the JSON of the response."""
        data = None if body is None else json.dumps(body).encode()
        request = Request(self.url + path, data, {"Content-Type": "application/vnd.schemaregistry.v1+json"}, method=method)
        try:
            response = WITHOUT_PROXY.open(request, timeout=60)
        except HTTPError as error:
            response = error
        with response:
            return response.status, json.load(response) if "json" in response.headers.get_content_type() else {}

    def call(self, method: str, path: str, body: Any = None) -> Any:
        """The request must succeed."""
        status, answer = self.answer(method, path, body)
        assert status == 200, f"{method} {self.url}{path}: {status} {answer}"
        return answer

    def is_up(self) -> bool:
        try:
            return self.answer("GET", "/config")[0] == 200
        except OSError:
            return False

    def register(self, subject: str, body: dict[str, Any]) -> int:
        return self.call("POST", f"/subjects/{subject}/versions", body)["id"]


def schema(kind: str, content: Any, *references: str) -> dict[str, Any]:
    """The body of a registration. Each reference is the first version of the subject with its name."""
    body: dict[str, Any] = {"schemaType": kind, "schema": content if kind == "PROTOBUF" else json.dumps(content)}
    if references:
        body["references"] = [{"name": it, "subject": it, "version": 1} for it in references]
    return body


def record(name: str, fields: int = 0) -> dict[str, Any]:
    """An Avro record. Records of one name are compatible with each other."""
    return schema("AVRO", {"type": "record", "name": name, "fields": [{"name": f"f{n}", "type": "int", "default": 0} for n in range(fields)]})
