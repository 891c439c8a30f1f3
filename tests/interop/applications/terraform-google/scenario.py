"""Terraform's Google provider, and applications that use the schemas and the tokens of its template."""

import base64
import http.server
import io
import json
import queue
import threading
import urllib.request
from collections.abc import Callable
from typing import Any

import fastavro
import grpc
import jwt
import terraform
from balancer import balanced
from google.api_core.exceptions import BadRequest, InvalidArgument
from google.auth.credentials import AnonymousCredentials
from google.auth.transport.requests import Request
from google.oauth2 import id_token
from google.pubsub_v1.services import publisher, schema_service, subscriber
from harness import TIMEOUT_SECONDS, check, cluster, expect, leader_first, until

PROJECT = "projects/shop"
ACCOUNT = "push@shop.iam.gserviceaccount.com"
pushes: queue.Queue[tuple[str, dict[str, Any]]] = queue.Queue()


class Receiver(http.server.BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        token = self.headers["Authorization"].removeprefix("Bearer ")
        pushes.put((token, body["message"]))
        self.send_response(204)
        self.end_headers()


def fails(request: Callable[[], object], error: type[Exception]) -> None:
    try:
        request()
    except error:
        return
    raise AssertionError(f"no {error.__name__}")


def publish(topic: str, data: bytes) -> None:
    topics.publish(topic=f"{PROJECT}/topics/{topic}", messages=[{"data": data}])


def token_of_push(data: bytes) -> str:
    """Skips the pushes that are repeated after a broker's death."""
    while True:
        token, message = pushes.get(timeout=TIMEOUT_SECONDS)
        if base64.b64decode(message["data"]) == data:
            return token


def verify(token: str, audience: str) -> None:
    with urllib.request.urlopen(f"{url}/.well-known/openid-configuration") as response:
        discovery = json.load(response)
    key = jwt.PyJWKClient(discovery["jwks_uri"]).get_signing_key_from_jwt(token)
    options = {
        "algorithms": discovery["id_token_signing_alg_values_supported"],
        "audience": audience,
        "issuer": discovery["issuer"],
    }
    claims = jwt.decode(token, key, **options)
    expect((claims["email"], claims["email_verified"]), (ACCOUNT, True))
    expect(
        id_token.verify_token(token, Request(), audience, discovery["jwks_uri"]), claims
    )
    header, _, signature = token.split(".")
    other = json.dumps(claims | {"email": "other@example.com"}).encode()
    changed = (
        f"{header}.{base64.urlsafe_b64encode(other).decode().rstrip('=')}.{signature}"
    )
    fails(lambda: jwt.decode(changed, key, **options), jwt.InvalidSignatureError)


def revisions_can_be_managed(schemas: Any, id: str) -> None:
    """Uses every method of the schema service."""
    name, fields = f"{PROJECT}/schemas/{id}", [{"name": "a", "type": "long"}]
    record = {"type": "record", "name": "R", "fields": fields}
    schema = {"type_": "AVRO", "definition": json.dumps(record)}
    schemas.validate_schema(parent=PROJECT, schema=schema)
    first = schemas.create_schema(parent=PROJECT, schema=schema, schema_id=id)
    fields.append({"name": "b", "type": "string", "default": ""})
    second = schemas.commit_schema(
        name=name, schema=schema | {"definition": json.dumps(record)}
    )
    data = io.BytesIO()
    fastavro.schemaless_writer(data, record, {"a": -1, "b": "tea"})
    request = {
        "parent": PROJECT,
        "name": name,
        "message": data.getvalue(),
        "encoding": "BINARY",
    }
    schemas.validate_message(request)
    third = schemas.rollback_schema(name=name, revision_id=first.revision_id)
    fails(lambda: schemas.validate_message(request), BadRequest)
    schemas.delete_schema_revision({"name": f"{name}@{first.revision_id}"})
    listed = schemas.list_schema_revisions(
        {"name": name, "view": "FULL", "page_size": 1}
    )
    expect(list(listed), [third, second])
    expect(schemas.get_schema(name=name).definition, first.definition)
    expect(name in [it.name for it in schemas.list_schemas(parent=PROJECT)], True)
    schemas.delete_schema(name=name)


with (
    http.server.ThreadingHTTPServer(("127.0.0.1", 0), Receiver) as receiver,
    cluster("pubsub", f"webhook.targets=127.0.0.1:{receiver.server_port}") as brokers,
    balanced(brokers, "pubsub") as balancer,
    # A client that is given a channel or credentials contacts no metadata server.
    grpc.insecure_channel(balancer.address, [("grpc.enable_http_proxy", 0)]) as channel,
    terraform.initialized(
        endpoint=(url := f"http://{balancer.address}"),
        push_endpoint=(push_url := f"http://127.0.0.1:{receiver.server_port}/push"),
    ) as template,
):
    threading.Thread(target=receiver.serve_forever, daemon=True).start()
    topics = publisher.PublisherClient(
        transport=publisher.transports.PublisherGrpcTransport(channel=channel)
    )
    subscriptions = subscriber.SubscriberClient(
        transport=subscriber.transports.SubscriberGrpcTransport(channel=channel)
    )
    over_grpc, over_rest = (
        schema_service.SchemaServiceClient(transport=transport)
        for transport in (
            schema_service.transports.SchemaServiceGrpcTransport(channel=channel),
            schema_service.transports.SchemaServiceRestTransport(
                host=balancer.address,
                url_scheme="http",
                credentials=AnonymousCredentials(),
            ),
        )
    )
    old, new = b'{"item": "tea"}', b'{"item": "tea", "note": {"string": "green"}}'

    with check("the template applies without drift"):
        template.apply()
    with check("the topics refuse messages that do not match their schemas"):
        fails(lambda: publish("orders", new), InvalidArgument)
        fails(lambda: publish("payments", b'{"cents": "many"}'), InvalidArgument)
        publish("payments", b'{"cents": 250}')
        publish("orders", old)
    with check("PyJWT and google-auth verify the token of a push"):
        verify(token_of_push(old), push_url)
    with check("the schema service works over gRPC and REST"):
        revisions_can_be_managed(over_grpc, "over-grpc")
        revisions_can_be_managed(over_rest, "over-rest")
    with check("the template is updated after the topic's leader was killed"):
        leader_first(brokers, "shop.orders")[0].kill()
        report = template.apply(stage="second")
        expect("1 added, 7 changed, 1 destroyed" in report, True)
    with check("another broker signs, and a subscriber finds each message's revision"):
        publish("payments", b"\x08\xfa\x01")
        publish("orders", new)
        verify(token_of_push(new), "shop")
        read = []

        def has_read_both() -> bool:
            billing = f"{PROJECT}/subscriptions/billing"
            pulled = subscriptions.pull(subscription=billing, max_messages=2)
            for message in (it.message for it in pulled.received_messages):
                name = "{googclient_schemaname}@{googclient_schemarevisionid}"
                schema = over_grpc.get_schema(name=name.format_map(message.attributes))
                text = io.StringIO(message.data.decode())
                read.extend(fastavro.json_reader(text, json.loads(schema.definition)))
            return len(read) == 2

        until("both orders", has_read_both)
        expect(read, [{"item": "tea"}, {"item": "tea", "note": "green"}])
    with check("destroy leaves nothing"):
        template.destroy()
        left = [
            *topics.list_topics(project=PROJECT),
            *subscriptions.list_subscriptions(project=PROJECT),
            *over_grpc.list_schemas(parent=PROJECT),
        ]
        expect(left, [])
    receiver.shutdown()
