"""An HTTP client that checks every exchange against an OpenAPI description."""

import base64
import contextlib
import json
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from http.client import HTTPConnection, HTTPResponse
from typing import Any
from urllib.parse import urlencode

from jsonschema import Draft202012Validator
from jsonschema.exceptions import best_match

METHODS = ["get", "head", "post", "put", "patch", "delete", "options"]
TIMEOUT_SECONDS = 30

Json = dict[str, Any]


@dataclass
class Operation:
    method: str
    path: str
    definition: Json
    parameters: list[Json]

    def __str__(self) -> str:
        return f"{self.method} {self.path}"


class Description:
    def __init__(self, document: Json) -> None:
        self.document = document
        self.operations: dict[str, Operation] = {}
        for path, item in document["paths"].items():
            for method in filter(item.__contains__, METHODS):
                listed = item.get("parameters", []) + item[method].get("parameters", [])
                parameters = [self.resolve(parameter) for parameter in listed]
                operation = Operation(method.upper(), path, item[method], parameters)
                self.operations[item[method]["operationId"]] = operation

    def resolve(self, node: Json) -> Json:
        """Follows the reference of a parameter, a header or a response."""
        if "$ref" not in node:
            return node
        _, _, kind, name = node["$ref"].split("/")
        return self.document["components"][kind][name]

    def validate(self, what: str, value: object, schema: Json) -> None:
        # The schema's references are relative to the document, so its root needs the components.
        validator = Draft202012Validator(
            {**schema, "components": self.document["components"]}
        )
        if error := best_match(validator.iter_errors(value)):
            raise AssertionError(
                f"{what} does not match its schema at {error.json_path}: {error.message}"
            )


def basic(user: str, password: str) -> dict[str, str]:
    return {
        "Authorization": f"Basic {base64.b64encode(f'{user}:{password}'.encode()).decode()}"
    }


class Client:
    """Remembers which operations have succeeded, and which types of events have arrived."""

    def __init__(self, description: Description, address: str) -> None:
        self.description, self.address = description, address
        self.succeeded: set[str] = set()
        self.event_types: set[str] = set()

    def call(self, operation_id: str, status: int = 200, **request: Any) -> Any:
        """Returns the body of the response, which must have `status`. `request` is passed to `send`."""
        with self.send(operation_id, status, **request) as (response, content):
            text = response.read().decode()
            if content is None:
                assert not text, f"{operation_id} returned an undescribed body: {text}"
                return None
            body = json.loads(text) if media_type(response).endswith("json") else text
            self.description.validate(
                f"the response {status} of {operation_id}", body, content["schema"]
            )
            return body

    @contextlib.contextmanager
    def follow(
        self, operation_id: str, **request: Any
    ) -> Iterator[Iterator[tuple[str, Any]]]:
        """Opens a stream of server-sent events, and yields an iterator of their types and data."""
        with self.send(operation_id, 200, **request) as (response, content):
            assert content is not None
            yield self.events(response, content["x-events"])

    def events(
        self, response: HTTPResponse, schemas: Json
    ) -> Iterator[tuple[str, Any]]:
        fields: dict[str, str] = {}
        for line in response:
            if text := line.decode().rstrip("\n"):
                name, _, value = text.partition(": ")
                fields[name] = value
                continue
            event_type, data = (
                fields.get("event", "message"),
                json.loads(fields["data"]),
            )
            assert event_type in schemas, f"the event {event_type} is not described"
            self.description.validate(
                f"the event {event_type}", data, schemas[event_type]
            )
            if "id" in fields:
                self.description.validate(
                    "an event's id",
                    fields["id"],
                    {"$ref": "#/components/schemas/EventId"},
                )
            self.event_types.add(event_type)
            fields = {}
            yield event_type, data

    @contextlib.contextmanager
    def send(
        self,
        operation_id: str,
        status: int,
        *,
        body: object = None,
        query: Mapping[str, object] | None = None,
        headers: Mapping[str, str] | None = None,
        address: str | None = None,
        **path_parameters: str,
    ) -> Iterator[tuple[HTTPResponse, Json | None]]:
        """Yields the response and the description of its content. A body of bytes is sent unchanged."""
        operation = self.description.operations[operation_id]
        if status < 300:
            self.check_request(operation, {**path_parameters, **(query or {})}, body)
        target = operation.path.format(**path_parameters) + (
            f"?{urlencode(query)}" if query else ""
        )
        encoded = body if body is None or isinstance(body, bytes) else json.dumps(body)
        connection = HTTPConnection(address or self.address, timeout=TIMEOUT_SECONDS)
        with contextlib.closing(connection):
            connection.request(
                operation.method,
                target,
                encoded,
                {"Content-Type": "application/json", **(headers or {})},
            )
            response = connection.getresponse()
            if response.status != status:
                raise AssertionError(
                    f"{operation} returned {response.status} instead of {status}: {response.read1()!r}"
                )
            yield response, self.check_head(operation, response)
        if status < 300:
            self.succeeded.add(operation_id)

    def check_request(
        self, operation: Operation, parameters: Json, body: object
    ) -> None:
        """A request that the broker is expected to accept must be valid by the description too."""
        schemas = {
            parameter["name"]: parameter["schema"] for parameter in operation.parameters
        }
        for requirement in operation.definition.get("security", []):
            for name in requirement:
                scheme = self.description.document["components"]["securitySchemes"][
                    name
                ]
                if scheme.get("in") == "query":
                    schemas[scheme["name"]] = {"type": "string"}
        for name, value in parameters.items():
            assert name in schemas, (
                f"{operation} does not describe the parameter {name}"
            )
            self.description.validate(
                f"the parameter {name} of {operation}", value, schemas[name]
            )
        if body is not None:
            schema = operation.definition["requestBody"]["content"]["application/json"][
                "schema"
            ]
            self.description.validate(f"the request of {operation}", body, schema)

    def check_head(self, operation: Operation, response: HTTPResponse) -> Json | None:
        responses, what = (
            operation.definition["responses"],
            f"the response {response.status} of {operation}",
        )
        described = responses.get(str(response.status), responses.get("default"))
        assert described is not None, f"{what} is not described"
        described = self.description.resolve(described)
        for name, reference in described.get("headers", {}).items():
            header, value = (
                self.description.resolve(reference),
                response.getheader(name),
            )
            if value is not None or header.get("required"):
                self.description.validate(
                    f"the header {name} in {what}", value, header["schema"]
                )
        if "content" not in described:
            return None
        assert media_type(response) in described["content"], (
            f"{what} has the undescribed type {media_type(response)}"
        )
        return described["content"][media_type(response)]


def media_type(response: HTTPResponse) -> str:
    return response.headers.get_content_type()
