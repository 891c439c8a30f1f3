"""A mirror has the batches of Apache Kafka, whatever their kind."""

import asyncio
import contextlib
import itertools
import json
import signal
import threading

from clusters import EXTRA, TIMEOUT, Kafka, Tidelog, address, port, refused, until
from confluent_kafka import Producer, TopicPartition
from confluent_kafka.admin import NewPartitions
from records import await_identical, fetch, numbers, read, send, write
from report import check, expect

CODECS = ["none", "gzip", "snappy", "lz4", "zstd"]
HIGH_OFFSET = 5_000_000_000
ONE_BATCH = {"linger.ms": 1000}


def delete_records(cluster, topic, offset):
    (done,) = cluster.admin.delete_records([TopicPartition(topic, 0, offset)]).values()
    return done.exception(TIMEOUT)


def begin(cluster, name):
    producer = Producer(
        cluster.config | {"transactional.id": name, "transaction.timeout.ms": 900_000}
    )
    producer.init_transactions(TIMEOUT)
    producer.begin_transaction()
    return producer


def prepare(old):
    """Creates the history that precedes the link."""
    for topic in ["high", "trimmed", "codecs", "txn", "taken"]:
        old.run(f"topic create {topic} -p 1")
    old.run(
        "topic create stamped -p 1 -c message.timestamp.type=LogAppendTime -c max.message.bytes=9000000"
    )
    write(old, "trimmed", range(100), ONE_BATCH)
    expect(delete_records(old, "trimmed", 37), None)
    write(old, "taken", [1])
    # Kafka takes the offsets of an empty log from the name of its segment.
    old.kill(1, signal=signal.SIGTERM)
    for path in list(old.directory.glob("1/high-0/0*")):
        path.rename(path.with_stem(f"{HIGH_OFFSET:020}"))
    old.start(1)
    old.run(
        "topic create table -p 1 -c cleanup.policy=compact -c segment.ms=100 -c min.cleanable.dirty.ratio=0"
    )
    write(old, "table", range(1000), {"batch.num.messages": 30})
    unique = itertools.count(1000)

    def is_compacted():
        write(old, "table", [next(unique)], keys=1 << 30)
        return numbers(old, "table")[0] == 1000 - 97

    until("Kafka compacts", is_compacted)


def copies(old, new):
    with check("all codecs byte for byte, while the mirror's leader is killed"):
        for codec in CODECS:
            write(old, "codecs", range(3000), {"compression.type": codec}, padding=100)
            if codec == "gzip":
                await_identical(old, new, "codecs")
                new.kill(leader := new.leaders("codecs")[0])
        await_identical(old, new, "codecs")
        expect({batch[22] & 7 for batch in fetch(new, "codecs")[0][2]}, set(range(5)))
        new.start(leader)
    with check("a batch of 8 MB with the source's append time"):
        write(old, "stamped", [1], {"message.max.bytes": 9_000_000}, padding=8_000_000)
        await_identical(old, new, "stamped")
    with check("offsets above 2^32"):
        write(old, "high", range(100))
        await_identical(old, new, "high")
        expect(read(new, "high", "%o")[0], str(HIGH_OFFSET))
    with check("a compacted topic keeps its gaps"):
        until("the records", lambda: read(new, "table"), read(old, "table"))
    with check("DeleteRecords inside a batch, before the link and while it is idle"):
        await_identical(old, new, "trimmed")
        expect(delete_records(old, "trimmed", 61), None)
        await_identical(old, new, "trimmed")
        expect(numbers(new, "trimmed"), list(range(61, 100)))


def administration(old, new):
    with check("new topics, partitions and settings follow"):
        old.run("topic create later -p 1")
        write(old, "later", range(100))
        await_identical(old, new, "later")
        old.admin.create_partitions([NewPartitions("later", 4)])["later"].result()
        old.run("topic alter later --config retention.ms=123456789")
        until("the partitions", lambda: len(old.leaders("later")), 4)
        write(old, "later", range(100, 200))
        await_identical(old, new, "later")
        until("the setting", lambda: "123456789" in new.run("topic describe later"))
    with check("a mirror refuses changes"):
        grown = new.admin.create_partitions([NewPartitions("later", 9)])["later"]
        for error in [grown.exception(), delete_records(new, "later", 1)]:
            assert "POLICY_VIOLATION" in str(error), error
        refused(
            "everything", lambda: new.run("topic alter later --config retention.ms=1")
        )
    with check("a local topic of the same name is reported and left alone"):
        until("the report", lambda: "taken" in new.run("link describe everything"))
        write(new, "taken", [2])
        expect(numbers(new, "taken"), [2])
    with check("a paused link catches up after resume"):
        new.run("link pause everything")
        until("the pause", lambda: new.describe("everything")["state"], "paused")
        write(old, "later", range(200, 300))
        new.run("link resume everything")
        await_identical(old, new, "later")


def transactions(old, new):
    with check(
        "committed, aborted and open transactions; an open one stops a promotion"
    ):
        first, hanging = begin(old, "first"), begin(old, "hanging")
        send(first, "txn", range(10))
        first.commit_transaction()
        first.begin_transaction()
        send(first, "txn", range(-10, 0))
        first.abort_transaction()
        send(hanging, "txn", range(-20, -10))
        first.begin_transaction()
        send(first, "txn", range(10, 20))
        first.commit_transaction()
        until(
            "three markers",
            lambda: sum(b[22] >> 5 & 1 for b in fetch(old, "txn")[0][2]),
            3,
        )
        await_identical(old, new, "txn")
        expect(numbers(new, "txn"), list(range(10)))
        refused(
            "transaction",
            lambda: new.run("link promote everything --topic txn --timeout 10s"),
        )
        new.await_state("everything", "txn", "mirroring")
    with check(
        "failover aborts only the open transaction, and reused producer ids lose nothing"
    ):
        old.kill(1)
        plan = json.loads(
            new.run("link failover everything --topic txn --force --dry-run --json")
        )
        (partition,) = plan["mirrors"][0]["partitions"]
        expect((partition["copied_end"], partition["lag"]), (43, 0))
        refused("POLICY_VIOLATION", lambda: write(new, "txn", [-1]))
        refused("topic taken: ", lambda: new.run("link failover everything --force"))
        expect(numbers(new, "txn"), list(range(20)))
        # Both clusters number their producers from 0, and `trimmed` has Kafka's first.
        for n in range(100, 2000, 100):
            write(new, "trimmed", range(n, n + 100), ONE_BATCH)
        expect(numbers(new, "trimmed"), list(range(61, 2000)))


def run():
    with Kafka() as old, Tidelog() as new:
        prepare(old)
        new.run("topic create taken -p 1")
        create = "link create everything --source old --topics .*"
        refused("topic taken: ", lambda: new.run(create))
        new.run(f"{create} --allow-partial")
        copies(old, new)
        administration(old, new)
        transactions(old, new)


async def relay(listen, target, delay):
    """Forwards connections between two loopback ports, with `delay` seconds in each direction."""

    async def pump(reader, writer):
        later = asyncio.get_running_loop().call_later
        with contextlib.suppress(OSError):
            while data := await reader.read(1 << 20):
                later(delay, writer.write, data)
        later(delay, writer.close)

    async def serve(reader, writer):
        back, forth = await asyncio.open_connection("127.0.0.1", target)
        await asyncio.gather(pump(reader, forth), pump(back, writer))

    await (await asyncio.start_server(serve, "127.0.0.1", listen)).serve_forever()


def distant():
    forward = relay(port(2), port(0, 1, EXTRA), 0.05)
    threading.Thread(target=asyncio.run, args=[forward], daemon=True).start()
    with (
        Kafka(extra=("PLAINTEXT", address(2))) as old,
        Tidelog(settings={"link.source.old.bootstrap.servers": address(2)}) as new,
        check("1,000 partitions over a round trip of 100 ms are copied and promoted"),
    ):
        old.run("topic create wide -p 1000")
        write(old, "wide", range(20_000), keys=20_000)
        new.run("link create far --source old --topics wide")
        await_identical(old, new, "wide")
        write(old, "wide", range(20_000, 40_000), keys=20_000)
        new.run("link promote far --timeout 3m")
        write(new, "wide", range(40_000, 60_000), keys=20_000)
        assert numbers(new, "wide") == list(range(60_000))
