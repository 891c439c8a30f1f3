"""run.py BINARY DIRECTORY PORT: Java, librdkafka and MIT's library authenticate to three brokers with Kerberos."""

import os
import re
import shutil
import signal
import socket
import struct
import subprocess
import sys
import traceback
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path
from urllib.request import urlopen

import gssapi
from realm import (
    AES_TYPES,
    CommandError,
    eventually,
    execute,
    kinit,
    new_key,
    running_realm,
)

REPO = Path(__file__).resolve().parents[3]
BINARY, WORK = (Path(word).resolve() for word in sys.argv[1:3])
FIRST_PORT = int(sys.argv[3])
BROKERS = (1, 2, 3)
LISTENERS = ("SASL_PLAINTEXT", "SASL_SSL", "CONTROLLER", "HTTP")
PLAIN, TLS = LISTENERS[:2]
JAVA = [
    "java",
    "-XX:TieredStopAtLevel=1",
    "-XX:+UseSerialGC",
    "-Djava.security.krb5.conf=krb5.conf",
    "-cp",
    f"{REPO}/target/interop/java/dependency/*",
]
MODULE = (
    "com.sun.security.auth.module.Krb5LoginModule required useKeyTab=true storeKey=true"
)


def port(listener: str, broker: int = 1) -> int:
    return FIRST_PORT + 10 * LISTENERS.index(listener) + broker


def start_broker(broker: int) -> subprocess.Popen[bytes]:
    """One listener has Kafka's JAAS line, and the other one Tidelog's setting."""
    path = Path(f"{broker}.properties")
    path.write_text(f"""process.roles=broker,controller
node.id={broker}
log.dirs={WORK}/data-{broker}
controller.listener.names=CONTROLLER
controller.quorum.voters={",".join(f"{n}@127.0.0.1:{port('CONTROLLER', n)}" for n in BROKERS)}
listeners={",".join(f"{name}://127.0.0.1:{port(name, broker)}" for name in LISTENERS[:3])}
advertised.listeners={",".join(f"{name}://localhost:{port(name, broker)}" for name in (PLAIN, TLS))}
http.listener=127.0.0.1:{port("HTTP", broker)}
default.replication.factor=3
num.partitions=3
group.initial.rebalance.delay.ms=0
journal.file.bytes=8388608
ssl.keystore.type=PEM
ssl.keystore.location={WORK}/broker.pem
sasl.enabled.mechanisms=GSSAPI,SCRAM-SHA-256
sasl.kerberos.service.name=kafka
sasl.kerberos.principal.to.local.rules=RULE:[2:$1](billing)s/$/-service/,RULE:[1:$1]
listener.name.sasl_plaintext.gssapi.sasl.jaas.config={MODULE} \\
  keyTab="{WORK}/broker.keytab" principal="kafka/localhost@TIDELOG.TEST";
listener.name.sasl_ssl.sasl.kerberos.keytab={WORK}/broker.keytab
listener.name.sasl_ssl.connections.max.reauth.ms=5000
delegation.token.secret.key=a secret of the cluster
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users=User:ann
""")
    with open(f"broker-{broker}.log", "wb") as log:
        return subprocess.Popen(
            [BINARY, "start", "--config", path], stdout=log, stderr=log
        )


def kcat(words: str, listener: str = PLAIN, text: str = "") -> str:
    settings = [
        f"security.protocol={listener}",
        "sasl.mechanism=GSSAPI",
        "sasl.kerberos.min.time.before.relogin=0",
        "broker.address.family=v4",
        "ssl.ca.location=ca.pem",
    ]
    options = [f"-X{setting}" for setting in settings] + words.split()
    return execute("kcat", "-m30", f"-blocalhost:{port(listener)}", *options, text=text)


def java(words: str, listener: str = PLAIN, settings: str = "") -> str:
    Path("client.properties").write_text(f"""security.protocol={listener}
sasl.kerberos.service.name=kafka
sasl.jaas.config={MODULE} keyTab="users.keytab" principal="ann";
ssl.truststore.type=PEM
ssl.truststore.location=ca.pem
{settings}
""")
    words += f" --bootstrap-server localhost:{port(listener)} --command-config client.properties"
    return execute(*JAVA, *f"org.apache.kafka.tools.{words}".split())


def exchange_records(topic: str, listener: str) -> None:
    kinit()
    numbers = [str(number) for number in range(100)]
    for partition in range(3):
        kcat(f"-P -t {topic} -p {partition}", listener, "\n".join(numbers) + "\n")
    read = java(
        f"consumer.ConsoleConsumer --topic {topic} --from-beginning --max-messages 300",
        listener,
    )
    assert sorted(read.split()) == sorted(3 * numbers), read


def with_new_key(encryption: str, listener: str) -> None:
    new_key("kafka/localhost", "broker.keytab", encryption)
    exchange_records(encryption, listener)
    assert f"{encryption}, {encryption}" in execute("klist", "-e")


def has_reauthenticated() -> None:
    urls = (f"http://127.0.0.1:{port('HTTP', broker)}/metrics" for broker in BROKERS)
    metrics = b"".join(urlopen(url).read() for url in urls)
    assert re.search(rb"tidelog_reauthentications_total\S* [1-9]", metrics)


def reauthentication() -> None:
    """This must be the first check, because it reads the brokers' counters."""
    words = "consumer.ConsoleConsumer --topic renewed --from-beginning --max-messages 2"
    kcat("-P -t renewed -p 0", text="before\n")
    with ThreadPoolExecutor() as pool:
        consumer = pool.submit(java, words, TLS)
        eventually(has_reauthenticated)
        kcat("-P -t renewed -p 0", text="after\n")
        assert consumer.result().split() == ["before", "after"]


def delegation_token() -> None:
    created = java("DelegationTokenCommand --create --max-life-time-period -1")
    token = re.search(r"(\S+)\s+(\S{80,})\s+User:ann", created)
    assert token, created
    settings = (
        "sasl.mechanism=SCRAM-SHA-256\n"
        "sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule "
        f'required username="{token[1]}" password="{token[2]}" tokenauth=true;'
    )
    java("TopicCommand --create --topic by-token", settings=settings)


def acls() -> None:
    kcat("-P -t invoices", text="first\n")
    java(
        "AclCommand --add --allow-principal User:billing-service --producer --topic invoices"
    )
    kinit("billing/host1")
    eventually(lambda: kcat("-P -t invoices", text="second\n"))
    try:
        kcat("-C -e -t invoices")
    except CommandError as error:
        assert "authorization failed" in str(error), error
    else:
        raise AssertionError("read without an ACL")


def frame(data: bytes) -> bytes:
    return struct.pack(">i", len(data)) + data


@contextmanager
def raw_connection(handshake: bool = True) -> Iterator[Callable[[bytes], bytes]]:
    """Yields a function that sends bytes and reads a frame. After version 0 of SaslHandshake, a token is a frame."""
    with (
        socket.create_connection(("127.0.0.1", port(PLAIN)), 30) as connection,
        connection.makefile("rb") as reader,
    ):

        def call(data: bytes) -> bytes:
            connection.sendall(data)
            return reader.read(int.from_bytes(reader.read(4)))

        if handshake:
            call(frame(struct.pack(">hhihh", 17, 0, 1, 0, 6) + b"GSSAPI"))
        yield call


def context(service: str = "kafka") -> gssapi.SecurityContext:
    name = gssapi.Name(f"{service}/localhost", gssapi.NameType.kerberos_principal)
    return gssapi.SecurityContext(name=name, usage="initiate")


def raw_login(handshake: bool = True) -> bytes:
    """Returns the first token."""
    client = context()
    first = client.step()
    with raw_connection(handshake) as call:
        client.step(call(frame(first)))
        assert client.unwrap(call(frame(b""))).message[0] == 1
        choice = client.wrap(b"\x01\0\0\0", False).message
        metadata = struct.pack(">hhihi", 3, 1, 77, 0, 0)
        assert int.from_bytes(call(frame(choice) + frame(metadata))[:4]) == 77
    return first


def without_handshake() -> None:
    raw_login(handshake=False)
    execute(REPO / "target/interop/kerberos-sarama", f"localhost:{port(PLAIN)}")
    assert "from-sarama" in kcat("-C -e -t sarama")


def logged(text: str) -> None:
    assert text in Path("broker-1.log").read_text(), f"the log lacks {text!r}"


def refused(token: bytes, reason: str) -> None:
    with raw_connection() as call:
        assert not call(frame(token)), reason
    eventually(partial(logged, reason))


def refusals() -> None:
    refused(raw_login(), "has been used before")
    refused(context("HTTP").step(), "the ticket is for HTTP/localhost")
    refused(context().step()[:-8] + bytes(8), "has been changed")
    refused(b"a password", "is malformed")
    kinit("stranger/host1")
    refused(context().step(), "gives stranger/host1@TIDELOG.TEST no user")
    try:
        for keytab, encryption, reason in [
            ("lost.keytab", AES_TYPES[0], "the keytab has no key of version"),
            ("broker.keytab", "arcfour-hmac", "encryption type 23 is not accepted"),
        ]:
            new_key("kafka/localhost", keytab, encryption)
            kinit()
            refused(context().step(), reason)
    finally:
        new_key("kafka/localhost", "broker.keytab")


def earlier_keys() -> None:
    raw_login()
    new_key("kafka/localhost", "broker.keytab")
    raw_login()
    os.rename("broker.keytab", "moved.keytab")
    try:
        raw_login()
    finally:
        os.rename("moved.keytab", "broker.keytab")
    eventually(partial(logged, "keeping its earlier keys"))


def killed(broker: subprocess.Popen[bytes]) -> None:
    java("TopicCommand --create --topic survivor")
    broker.kill()
    exchange_records("survivor", PLAIN)


def rules() -> None:
    table = REPO / "tests/compare/kerberos/rules.tsv"
    assert (
        execute(*JAVA, table.with_name("KerberosRules.java"), table)
        == table.read_text()
    )


def check(name: str, action: Callable[[], object]) -> bool:
    try:
        kinit()
        action()
    except (AssertionError, CommandError, subprocess.TimeoutExpired):
        print(f"FAIL Kerberos: {name}\n{traceback.format_exc()}", flush=True)
        return False
    print(f"pass Kerberos: {name}", flush=True)
    return True


def main() -> bool:
    shutil.rmtree(WORK, ignore_errors=True)
    WORK.mkdir(parents=True)
    os.chdir(WORK)
    request = (
        "req -x509 -newkey rsa:2048 -nodes -subj /CN=localhost -keyout - -out ca.pem"
    )
    key = execute("openssl", *request.split())
    Path("broker.pem").write_text(key + Path("ca.pem").read_text())
    with running_realm(FIRST_PORT), ExitStack() as stack:
        for number in BROKERS:
            broker = stack.enter_context(start_broker(number))
            stack.callback(broker.kill)
        for number in BROKERS:
            execute(
                BINARY,
                "health",
                "--ready",
                "--wait=60",
                f"--config={number}.properties",
            )
        checks: dict[str, Callable[[], object]] = {
            "Java authenticates again on an open connection": reauthentication,
            "Sarama 1.45 sends its ticket without a handshake": without_handshake,
        }
        checks |= {
            f"kcat and Java with a new key of type {encryption}, over {listener}": partial(
                with_new_key, encryption, listener
            )
            for encryption, listener in zip(
                AES_TYPES, (PLAIN, TLS, TLS, PLAIN), strict=True
            )
        }
        checks |= {
            "a user gets a delegation token": delegation_token,
            "ACLs apply to the user that the rules give": acls,
            "a ticket outlives a new key and a missing keytab": earlier_keys,
            "the log has the reason of each refusal": refusals,
            "clients work after a broker is killed": partial(killed, broker),
            "Kafka maps principals as the unit test's table says": rules,
        }
        results = [check(name, action) for name, action in checks.items()]
    return all(results)


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    sys.exit(not main())
