"""pika logs in over TLS: with a certificate, and with OAuth tokens that it renews.

Usage: logins.py TIDELOG BUILT
"""

import base64
import json
import ssl
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

import pika
from brokers import TIMEOUT_SECONDS, Broker, cluster
from pika.credentials import ExternalCredentials, PlainCredentials
from pika.exceptions import AMQPError
from report import check, expect, failures

# The time in which two connections must have been opened, and one of them renewed.
SHORT_TOKEN_SECONDS = 6


def output(*command: str | Path, given: bytes = b"") -> bytes:
    return subprocess.run(
        command, input=given, stdout=subprocess.PIPE, check=True
    ).stdout


def encoded(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


def tls_settings(files: Path, protocol: str) -> list[str]:
    return [
        f"listener.security.protocol.map=PLAINTEXT:{protocol}",
        "ssl.keystore.type=PEM",
        f"ssl.keystore.location={files}/localhost.pem",
    ]


def connect(
    broker: Broker,
    files: Path,
    credentials: PlainCredentials | ExternalCredentials,
    certificate: str | None = None,
) -> pika.BlockingConnection:
    context = ssl.create_default_context(cafile=files / "ca.pem")
    if certificate:
        context.load_cert_chain(files / certificate)
    tls = pika.SSLOptions(context, "localhost")
    return pika.BlockingConnection(
        pika.ConnectionParameters(
            "127.0.0.1", broker.port("amqp"), credentials=credentials, ssl_options=tls
        )
    )


def expect_user(connection: pika.BlockingConnection, user: str) -> None:
    """The broker accepts only the connection's own user as `user_id`."""
    channel, body = connection.channel(), bytes(range(256)) * 4096
    channel.queue_declare("signed")
    channel.basic_publish("", "signed", body, pika.BasicProperties(user_id=user))
    _, properties, received = channel.basic_get("signed", auto_ack=True)
    expect((properties.user_id, received == body), (user, True))


def expect_error(part: str, attempt: Callable[[], object]) -> None:
    try:
        attempt()
    except AMQPError as error:
        expect(part if part in repr(error) else repr(error), part)
    else:
        raise AssertionError(f"no error with {part!r}")


def with_certificate(binary: str, files: Path) -> None:
    settings = [
        *tls_settings(files, "SSL"),
        "ssl.client.auth=requested",
        "ssl.truststore.type=PEM",
        f"ssl.truststore.location={files}/ca.pem",
        "ssl.principal.mapping.rules=RULE:^CN=([^,]+).*$/$1/",
    ]
    with cluster(binary, *settings, brokers=1) as (broker,):
        with connect(broker, files, ExternalCredentials(), "ann.pem") as connection:
            expect_user(connection, "ann")
        expect_error(
            "Authentication", lambda: connect(broker, files, ExternalCredentials())
        )
        with connect(broker, files, PlainCredentials("ann", "claimed")) as connection:
            expect_error("406", lambda: expect_user(connection, "ann"))


def publish_key(files: Path) -> None:
    output("openssl", "genrsa", "-out", files / "key.pem", "2048")
    modulus = output("openssl", "rsa", "-in", files / "key.pem", "-noout", "-modulus")
    number = encoded(bytes.fromhex(modulus.decode().strip().split("=")[1]))
    key = {"kty": "RSA", "use": "sig", "kid": "only", "n": number, "e": "AQAB"}
    (files / "keys.json").write_text(json.dumps({"keys": [key]}))


def token(files: Path, user: str, seconds: int) -> str:
    now = int(time.time())
    parts = [
        {"alg": "RS256", "kid": "only"},
        {"sub": user, "iat": now, "exp": now + seconds},
    ]
    signed = ".".join(encoded(json.dumps(part).encode()) for part in parts)
    sign = ["openssl", "dgst", "-sha256", "-sign", str(files / "key.pem")]
    return f"{signed}.{encoded(output(*sign, given=signed.encode()))}"


def with_tokens(binary: str, files: Path) -> None:
    publish_key(files)
    settings = [
        *tls_settings(files, "SASL_SSL"),
        "sasl.enabled.mechanisms=SCRAM-SHA-256,OAUTHBEARER",
        f"sasl.oauthbearer.jwks.endpoint.url=file://{files}/keys.json",
        "sasl.oauthbearer.allow.unverified.issuer=true",
        "first.user=bob:secret",
    ]
    with cluster(binary, *settings, brokers=1) as (broker,):

        def log_in(password: str, user: str = "") -> pika.BlockingConnection:
            return connect(broker, files, PlainCredentials(user, password))

        with log_in("secret", "bob") as connection:
            expect_user(connection, "bob")
        lasting = token(files, "ann", 3600)
        expect_error("403", lambda: log_in(lasting[:-8] + "A" * 8))
        expect_error("403", lambda: log_in(token(files, "ann", -3600)))
        short = token(files, "ann", SHORT_TOKEN_SECONDS)
        renewed = log_in(short)
        renewed.update_secret(lasting, "renewal")
        expiring = log_in(short)
        expect_error("expired", lambda: expiring.sleep(TIMEOUT_SECONDS))
        expect_user(renewed, "ann")
        expect_error(
            "530",
            lambda: renewed.update_secret(token(files, "eve", 3600), "another user"),
        )


def main(binary: str) -> None:
    with tempfile.TemporaryDirectory() as directory:
        for names in ["ca"], ["broker", "localhost"], ["client", "ann"]:
            output(binary, "cert", *names, "--dir", directory)
        with check("pika logs in with a certificate, by EXTERNAL"):
            with_certificate(binary, Path(directory))
        with check(
            "pika logs in over TLS with a password and with a token, which it renews"
        ):
            with_tokens(binary, Path(directory))
    sys.exit(bool(failures))


if __name__ == "__main__":
    main(sys.argv[1])
