"""Teaches schemathesis lines of JSON, gives it requests that succeed, and records which operations did."""

import json
from pathlib import Path
from typing import Any

import schemathesis

NDJSON = "application/x-ndjson"
EVENT = {"id": "1", "source": "/example", "type": "t", "subject": "example", "data": {"cents": 1}}
CONDITION = {"criteria": [{"types": ["other"], "tags": ["a=b"]}], "marker": 0}
EXAMPLES: dict[str, list[object]] = {
    "/events": [
        {"events": [EVENT], "conditions": [CONDITION], "tracking": {"source": "example", "position": 1}},
        {"events": [EVENT | {"data": "a conflict"}]},
    ],
    "/events/batch": [{"events": [EVENT | {"id": "2"}], "expect": [{"stream": "example", "revision": "any"}]}],
    "/events/read": [{"stream": "s", "snapshot": "v1"}],
    "/snapshots": [{"stream": "s", "name": "v1", "position": 0, "data": 1}],
    "/processors": [{"name": "example", "remote": True, "operation": "00000000-0000-4000-8000-00000000e7e7"}],
    "/erasures": [{"stream": "s", "reason": "example"}],
    "/timers": [{"timers": [{"key": "k", "in_ms": 3600000, "event": {"type": "t"}, "conditions": [CONDITION]}]}],
    "/tokens": [{"name": "example", "roles": ["read"], "expires": "1d"}],
}


@schemathesis.serializer(NDJSON)
def write_line(_context: schemathesis.SerializationContext, value: object) -> bytes:
    return value if isinstance(value, bytes) else json.dumps(value).encode()


@schemathesis.deserializer(NDJSON)
def read_lines(_context: schemathesis.DeserializationContext, response: schemathesis.Response) -> list[object]:
    return [json.loads(line) for line in response.content.splitlines()]


@schemathesis.hook
def before_load_schema(_context: schemathesis.HookContext, document: dict[str, Any]) -> None:
    for path, examples in EXAMPLES.items():
        content = document["paths"][path]["post"]["requestBody"]["content"]
        body = content.get(NDJSON) or content["application/json"]
        body["examples"] = {str(n): {"value": value} for n, value in enumerate(examples)}
    # The document describes one line, and `read_lines` returns all of them.
    for operations in document["paths"].values():
        for operation in operations.values():
            if lines := operation["responses"]["200"].get("content", {}).get(NDJSON):
                lines["schema"] = {"type": "array", "items": lines["schema"]}


@schemathesis.hook
def before_call(_context: schemathesis.HookContext, case: schemathesis.Case, _options: dict[str, Any]) -> None:
    # The other operations need the events.
    if case.path == "/erasures" and isinstance(case.body, dict) and case.body.get("dry_run", False) is False:
        case.body["dry_run"] = True


@schemathesis.hook
def after_call(_context: schemathesis.HookContext, case: schemathesis.Case, response: schemathesis.Response) -> None:
    if response.status_code == 200:
        with Path("succeeded").open("a", encoding="utf-8") as file:
            print(case.operation.label, file=file)
