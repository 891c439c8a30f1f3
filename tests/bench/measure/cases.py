"""The cases of compare.py. A scene is what is measured on one cluster; it yields the values of its rows."""
import concurrent.futures
import dataclasses
import os
import sys
import time
import typing

from . import disk, load, neighbours, processes, space
from .rabbitmq import QuorumQueues
from .report import Row

PARTITIONS = 6
MANY = 1000
RECOVERY_PARTITIONS = 12
WORKERS = 6
IDLE_SECONDS = 10
# A Kafka follower adds a new partition only after its pending fetch for other topics returns, within 500 ms.
FOLLOWER_START_SECONDS = 0.6
MB, GB = 1e-6, 1e-9


@dataclasses.dataclass(frozen=True)
class FreshScene:
    """Measures brokers that have just started, or none: `play` gets a system and starts its cluster."""

    cases: tuple
    play: typing.Callable


@dataclasses.dataclass(frozen=True)
class WarmScene:
    """Measures brokers under load: `sample` gets a running cluster."""

    cases: tuple
    sample: typing.Callable
    # The figures that must stop changing before the warm-up ends.
    stable: tuple
    # Arguments of the cluster.
    cluster: dict = dataclasses.field(default_factory=dict)
    # Systems that are measured in this scene only.
    beside: tuple = ()
    supports: typing.Callable = lambda _system: True

    @staticmethod
    def loads(chosen):
        """The cases of the warm-up: an idle case contributes the load that precedes it."""
        return list(dict.fromkeys("many_new" if case == "idle_written" else case for case in chosen))


def loaded(cluster, case, mode, **flags):
    """Runs the load: what it told, and what the brokers spent on it."""
    before, switches = cluster.cpu_seconds(), processes.context_switches(cluster.pids)
    told = load.run(mode, cluster.bootstrap, **flags)
    values = {f"{case}.cpu": cluster.cpu_seconds() - before, f"{case}.memory": cluster.resident_mib()}
    if mode in ("sync", "offer") and told["acked"]:
        switches = processes.switches_between(switches, processes.context_switches(cluster.pids))
        values[f"{case}.switches_per_record"] = switches / told["acked"]
    return told, values


def transfer(cluster, case, mode, records, size, **flags):
    """Produces or consumes as fast as it goes."""
    if mode == "produce":
        need_disk(cluster, case, records * size)
    before = disk.counters(cluster.folder)
    told, values = loaded(cluster, case, mode, records=records, size=size, **flags)
    for name, count in disk.counters(cluster.folder).items():
        values[f"{case}.disk_{name}"] = (count - before[name]) / told["seconds"]
    values[f"{case}.records"] = told["records_per_second"]
    values[f"{case}.bytes"] = told["bytes_per_second"]
    values[f"{case}.cpu_per_gb"] = values[f"{case}.cpu"] / (records * size * GB)
    values[f"{case}.load_cpu_per_gb"] = told["client_cpu_seconds"] / (records * size * GB)
    if told.get("failed"):
        sys.exit(f"{case}: {told['failed']} records were not acknowledged")
    return values


def create(cluster, topic, partitions, replicas=None, config=None):
    pairs = ",".join(f"{name}={value}" for name, value in (config or {}).items())
    return load.run("create", cluster.bootstrap, topic=topic, partitions=partitions, rf=replicas or cluster.nodes,
                    config=pairs)


def new_topic(cluster, purpose, partitions, replicas=None, config=None):
    """Creates a topic that is deleted after the sample, and returns its name."""
    topic = cluster.topics.name(purpose)
    create(cluster, topic, partitions, replicas, config)
    time.sleep(FOLLOWER_START_SECONDS)
    return topic


def need_disk(cluster, case, written):
    space.require(cluster.folder.parent, case, written * cluster.nodes)


def records(options, count):
    return max(100, int(count * options.scale))


def idle(cluster, options, case):
    time.sleep(options.settle)
    before = cluster.cpu_seconds()
    time.sleep(IDLE_SECONDS)
    spent = cluster.cpu_seconds() - before
    return {f"{case}.cpu_percent": spent / IDLE_SECONDS * 100, f"{case}.memory": cluster.resident_mib()}


def idle_many(cluster, options):
    create(cluster, "idle", MANY)
    return idle(cluster, options, "idle_many")


def produce1k(cluster, options):
    topic = new_topic(cluster, "produce1k", PARTITIONS)
    return transfer(cluster, "produce1k", "produce", records(options, 1_000_000), 1024, topic=topic)


def consume(cluster, options):
    """What `produce1k` wrote, or the same again when that is not measured."""
    if "produce1k" not in options.cases:
        produce1k(cluster, options)
    topic = cluster.topics.name("produce1k")
    # Otherwise the kernel might still be writing the records back during the measurement.
    os.sync()
    # Some machines take pages out of the cache that were not used for seconds.
    load.run("consume", cluster.bootstrap, topic=topic, records=records(options, 1_000_000))
    return transfer(cluster, "consume", "consume", records(options, 1_000_000), 1024, topic=topic)


def produce100(cluster, options):
    topic = new_topic(cluster, "produce100", PARTITIONS)
    return transfer(cluster, "produce100", "produce", records(options, 4_000_000), 100, topic=topic)


def latency(cluster, options):
    topic = new_topic(cluster, "latency", 1)
    told, values = loaded(cluster, "latency", "offer", topic=topic, rate=1000, seconds=max(1, 10 * options.scale),
                          size=200, linger="0s", read=True)
    if told["errors"] or told["refused"]:
        sys.exit(f"latency: not all records were acknowledged: {told}")
    return values | {f"latency.{name}": told["ack_ms"][name] for name in ("p50", "p99", "p999")} | {
        f"latency.read_{name}": told["read_ms"][name] for name in ("p50", "p99", "p999")}


def beside(cluster, options):
    """Single records, while others write 20 MB/s to partitions of their own."""
    topic, bulk = new_topic(cluster, "beside", 1), new_topic(cluster, "others", PARTITIONS)
    seconds = max(1, 12 * options.scale)
    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        others = pool.submit(load.run, "offer", cluster.bootstrap, topic=bulk, rate=20_000, seconds=seconds + 2,
                             size=1024, linger="5ms")
        time.sleep(1)
        told = load.run("offer", cluster.bootstrap, topic=topic, rate=1000, seconds=seconds, size=200, linger="0s")
        others.result()
    return {f"beside.{name}": told["ack_ms"][name] for name in ("p50", "p99", "p999")}


def many_new(cluster, options):
    before = cluster.cpu_seconds()
    topic = cluster.topics.name("many")
    created = create(cluster, topic, MANY)
    values = transfer(cluster, "many_new", "produce", records(options, 500_000), 200, topic=topic, linger="20ms")
    return values | {"many_new.create": created["seconds"], "many_new.cpu": cluster.cpu_seconds() - before}


def many_written(cluster, options):
    """So much that the disk cannot leave its work for afterwards."""
    if "many_new" not in options.cases:
        many_new(cluster, options)
    topic = cluster.topics.name("many")
    return transfer(cluster, "many_written", "produce", records(options, 1_500_000), 1024, topic=topic, linger="20ms")


def idle_written(cluster, options):
    if not {"many_new", "many_written"} & set(options.cases):
        many_new(cluster, options)
    return idle(cluster, options, "idle_written")


LOADED = {"produce1k": produce1k, "consume": consume, "produce100": produce100, "latency": latency, "beside": beside,
          "many_new": many_new, "many_written": many_written, "idle_written": idle_written}
# These cases use the topic of the case before them.
CONTINUING = {"consume": {"produce1k"}, "many_written": {"many_new"}, "idle_written": {"many_new", "many_written"}}


def play_idle(system, options, chosen):
    with system(options) as cluster:
        cluster.exec()
        cluster.wait()
        if "idle_empty" in chosen:
            yield idle(cluster, options, "idle_empty")
        if "idle_many" in chosen:
            yield idle_many(cluster, options)


def play_start(system, options, _chosen):
    with system(options, nodes=1) as cluster:
        flags = {"topic": "first", "partitions": 1, "rf": 1, "size": 200, "create": True}
        with load.Background("first", cluster.bootstrap, **flags) as first:
            cluster.exec()
            acknowledged = first.result()["first"] - cluster.started
        yield {"start.first": acknowledged}


def sample_single(cluster, options, _chosen):
    count = records(options, 1_000_000)
    for case, partitions in (("produce_single", PARTITIONS), ("produce_one", 1)):
        topic = new_topic(cluster, case, partitions)
        yield transfer(cluster, case, "produce", count, 1024, topic=topic)
        yield transfer(cluster, f"{case}_large", "produce", count, 1024, topic=topic, batch=1_000_000)


def play_disk(system, options, _chosen):
    """No broker runs."""
    with system(options) as cluster:
        late = disk.small_writes_ms(cluster.folder, cluster.nodes, max(1, 10 * options.scale))
        yield {f"disk.{name}": ms for name, ms in late.items()}
        total = records(options, 1_000_000) * 1024
        need_disk(cluster, "disk", total)
        yield {f"disk.{files}": disk.synced_bytes_per_second(cluster.folder, files, total) for files in (1, 8)}
        # About what gathers for one sync of a segment under these loads.
        for case, files, batch in (("disk_six", 3 * PARTITIONS, 250_000), ("disk_many", 3 * MANY, 100_000)):
            alone = disk.segments_alone(cluster.folder, files, batch, 3 * total)
            yield {f"{case}.{name}": value for name, value in alone.items()}


def sample_tls(cluster, options, _chosen):
    """The same records in plain text and over TLS, to the same brokers."""
    for case, flags in (("plain", {}), ("tls", cluster.encrypted())):
        topic = new_topic(cluster, case, PARTITIONS)
        for mode in ("produce", "consume"):
            yield transfer(cluster, f"{case}_{mode}", mode, records(options, 1_000_000), 1024, topic=topic, **flags)
        cluster.topics.delete_all()


def sample_compressed(cluster, options, _chosen):
    """Batches that the leader decompresses in order to validate their records."""
    for codec in ("lz4", "zstd"):
        topic = new_topic(cluster, codec, PARTITIONS)
        yield transfer(cluster, codec, "produce", records(options, 1_000_000), 1024, topic=topic, compression=codec)
        cluster.topics.delete_all()


def sample_logins(cluster, _options, _chosen):
    new_topic(cluster, "others", 1)
    yield neighbours.beside_logins(cluster)


def sample_search(cluster, _options, _chosen):
    need_disk(cluster, "search", neighbours.SEARCHED * 1024)
    topic = new_topic(cluster, "searched", PARTITIONS)
    load.run("produce", cluster.bootstrap, topic=topic, records=neighbours.SEARCHED, size=1024)
    new_topic(cluster, "others", PARTITIONS)
    yield neighbours.beside_search(cluster)


def play_recovery(system, options, chosen):
    size = 1024
    written = int(options.recovery_gb / GB) // size
    with system(options) as cluster:
        need_disk(cluster, "recovery", options.recovery_gb / GB)
        cluster.exec()
        cluster.wait()
        create(cluster, "recovery", RECOVERY_PARTITIONS)
        load.run("produce", cluster.bootstrap, topic="recovery", records=written, size=size, limit="1h")
        cluster.kill()
        flags = {"topic": "recovery", "partitions": RECOVERY_PARTITIONS, "size": 200, "limit": "30m"}
        with load.Background("first", cluster.bootstrap, **flags) as first:
            cluster.exec()
            told = first.result()
        yield {"recovery.first": told["first"] - cluster.started, "recovery.all": told["all"] - cluster.started}


def sample_queue(cluster, options, _chosen):
    """Jobs of 1 KiB that workers take and acknowledge."""
    def run(mode, topic, **flags):
        told = load.run(mode, cluster.bootstrap, topic=topic, partitions=PARTITIONS, rf=cluster.nodes, size=1024,
                        clients=WORKERS, limit="2h", **flags)
        if told.get("errors"):
            sys.exit(f"queue: not all jobs were acknowledged: {told}")
        return told

    def spent(case, jobs, told, before):
        return {f"queue.{case}": told["records_per_second"],
                f"queue.{case}_cpu": (cluster.cpu_seconds() - before) / jobs * 1e6,
                f"queue.{case}_load_cpu": told["client_cpu_seconds"] / jobs * 1e6}

    def new_queue(purpose, jobs):
        cluster.topics.delete_all()
        need_disk(cluster, "queue", jobs * 1024)
        topic = cluster.topics.name(purpose)
        cluster.make_queue(topic, PARTITIONS)
        return topic

    waiting, some = options.waiting, records(options, 500_000)
    topic = new_queue("pass", some)
    before = cluster.cpu_seconds()
    yield spent("pass", some, run("pass", topic, records=some), before)
    seconds = max(1, 10 * options.scale)
    told = run("jobs", new_queue("jobs", 1000 * seconds), rate=1000, seconds=seconds, linger="0s")
    yield {f"queue.{name}": told["read_ms"][name] for name in ("p50", "p99", "p999")}
    topic = new_queue("waiting", waiting)
    memory = cluster.resident_mib()
    run("put", topic, records=waiting)
    # Its workers have begun, and are gone.
    run("take", topic, records=waiting // 100)
    yield {"queue.memory": memory, "queue.memory_waiting": cluster.resident_mib()}
    before, some = cluster.cpu_seconds(), min(some, waiting // 2)
    yield spent("take", some, run("take", topic, records=some), before)


# The scene of LOADED is in catalog.py, which adds the loads of other modules to it.
SCENES: list[WarmScene | FreshScene] = [
    FreshScene(("idle_empty", "idle_many"), play_idle),
    FreshScene(("start",), play_start),
    WarmScene(("produce_single",), sample_single, stable=("produce_single.bytes", "produce_one.bytes"),
              cluster={"nodes": 1}),
    FreshScene(("disk",), play_disk),
    WarmScene(("tls",), sample_tls, stable=("tls_produce.bytes", "tls_consume.bytes"), cluster={"tls": "SSL"}),
    WarmScene(("compressed",), sample_compressed, stable=("lz4.cpu_per_gb", "zstd.cpu_per_gb")),
    WarmScene(("logins",), sample_logins, stable=("logins.seconds",), cluster={"tls": "SASL_SSL"}),
    WarmScene(("search",), sample_search, stable=(), supports=lambda system: system.has_console),
    WarmScene(("queue",), sample_queue, stable=("queue.pass", "queue.take", "queue.p50"), beside=(QuorumQueues,)),
    FreshScene(("recovery",), play_recovery),
]


ROWS = [
    Row("produce1k.bytes", "short burst, produce 1 KiB, 6 partitions, RF 3: MB/s", "{:.0f}", MB),
    Row("produce1k.cpu_per_gb", "– CPU of all brokers, s per GB", "{:.1f}"),
    Row("produce1k.load_cpu_per_gb", "– CPU of the load program, s per GB", "{:.1f}"),
    Row("produce1k.disk_written", "– the disk writes meanwhile, MB/s", "{:.0f}", MB),
    Row("produce1k.memory", "– memory of all brokers afterwards, MiB", "{:.0f}"),
    Row("produce100.records", "produce 100 B, 6 partitions, RF 3: million records/s", "{:.2f}", 1e-6),
    Row("produce100.cpu_per_gb", "– CPU of all brokers, s per GB", "{:.1f}"),
    Row("produce100.load_cpu_per_gb", "– CPU of the load program, s per GB", "{:.1f}"),
    Row("lz4.bytes", "produce 1 KiB with lz4, 6 partitions, RF 3: uncompressed MB/s", "{:.0f}", MB),
    Row("lz4.cpu_per_gb", "– CPU of all brokers, s per uncompressed GB", "{:.2f}"),
    Row("zstd.bytes", "produce 1 KiB with zstd, 6 partitions, RF 3: uncompressed MB/s", "{:.0f}", MB),
    Row("zstd.cpu_per_gb", "– CPU of all brokers, s per uncompressed GB", "{:.2f}"),
    Row("latency.p50", "1,000 records/s of 200 B, RF 3, acknowledged: p50, ms", "{:.2f}"),
    Row("latency.p99", "– p99, ms", "{:.2f}"),
    Row("latency.p999", "– p99.9, ms", "{:.1f}"),
    Row("latency.read_p50", "– seen by a consumer: p50, ms", "{:.2f}"),
    Row("latency.read_p99", "– p99, ms", "{:.2f}"),
    Row("latency.switches_per_record", "– context switches of all brokers per record"),
    Row("beside.p50", "1,000 records/s of 200 B beside 20 MB/s of others, RF 3, acknowledged: p50, ms", "{:.2f}"),
    Row("beside.p99", "– p99, ms", "{:.1f}"),
    Row("beside.p999", "– p99.9, ms", "{:.1f}"),
    Row("many_new.records", "200 B to 1,000 partitions just created, RF 3: records/s", "{:,.0f}"),
    Row("many_new.cpu", "– CPU of all brokers, creation and 500,000 records, s", "{:.1f}"),
    Row("many_new.create", "– until all 1,000 have a leader, s", "{:.2f}"),
    Row("many_written.records", "1 KiB to 1,000 partitions written before, RF 3: records/s", "{:,.0f}"),
    Row("many_written.cpu_per_gb", "– CPU of all brokers, s per GB", "{:.1f}"),
    Row("many_written.load_cpu_per_gb", "– CPU of the load program, s per GB", "{:.1f}"),
    Row("many_written.disk_written", "– the disk writes meanwhile, MB/s", "{:.0f}", MB),
    Row("consume.bytes", "consume 1 KiB from the cache: MB/s", "{:.0f}", MB),
    Row("consume.cpu_per_gb", "– CPU of all brokers, s per GB", "{:.2f}"),
    Row("consume.load_cpu_per_gb", "– CPU of the load program, s per GB", "{:.2f}"),
    Row("consume.disk_read", "– the disk reads meanwhile, MB/s", "{:.0f}", MB),
    Row("idle_empty.memory", "three idle brokers without topics: memory, MiB", "{:.0f}"),
    Row("idle_empty.cpu_percent", "– CPU, % of a core", "{:.1f}"),
    Row("idle_many.memory", "three idle brokers, 1,000 partitions RF 3: memory, MiB", "{:.0f}"),
    Row("idle_many.cpu_percent", "– CPU, % of a core", "{:.1f}"),
    Row("idle_written.memory", "the same after they were written to: memory, MiB", "{:.0f}"),
    Row("idle_written.cpu_percent", "– CPU, % of a core", "{:.1f}"),
    Row("produce_single.bytes", "produce 1 KiB, RF 1: MB/s", "{:.0f}", MB),
    Row("produce_single.cpu_per_gb", "– CPU of the broker, s per GB", "{:.1f}"),
    Row("produce_single.load_cpu_per_gb", "– CPU of the load program, s per GB", "{:.1f}"),
    Row("produce_single_large.bytes", "– in batches of 1 MB: MB/s", "{:.0f}", MB),
    Row("produce_one.bytes", "produce 1 KiB, RF 1, one partition: MB/s", "{:.0f}", MB),
    Row("produce_one_large.bytes", "– in batches of 1 MB: MB/s", "{:.0f}", MB),
    Row("disk.1", "the disk alone, synced writes of 1 MiB: MB/s", "{:.0f}", MB),
    Row("disk.8", "– eight at a time: MB/s", "{:.0f}", MB),
    Row("disk_six.bytes", "– 18 files, 250 KB appended and synced in turn: MB/s", "{:.0f}", MB),
    Row("disk_six.cpu_per_gb", "– the kernel's CPU time for that, s per GB", "{:.1f}"),
    Row("disk_many.bytes", "– 3,000 files, 100 KB appended and synced in turn: MB/s", "{:.0f}", MB),
    Row("disk_many.cpu_per_gb", "– the kernel's CPU time for that, s per GB", "{:.1f}"),
    Row("disk.p50", "– three programs, 1,000 synced writes of 4 KiB a second each: p50, ms", "{:.2f}"),
    Row("disk.p99", "– p99, ms", "{:.2f}"),
    Row("disk.p99.9", "– p99.9, ms", "{:.1f}"),
    Row("plain_produce.bytes", "produce 1 KiB, 6 partitions, RF 3, in plain text: MB/s", "{:.0f}", MB),
    Row("tls_produce.bytes", "– over TLS: MB/s", "{:.0f}", MB),
    Row("tls_produce.cpu_per_gb", "– over TLS: CPU of all brokers, s per GB", "{:.1f}"),
    Row("plain_consume.bytes", "consume them from the cache, in plain text: MB/s", "{:.0f}", MB),
    Row("tls_consume.bytes", "– over TLS: MB/s", "{:.0f}", MB),
    Row("tls_consume.cpu_per_gb", "– over TLS: CPU of all brokers, s per GB", "{:.2f}"),
    Row("logins.seconds", f"{neighbours.LOGINS} clients log in at once, TLS and PLAIN: until the last is in, s",
        "{:.1f}"),
    Row("logins.before", "– p99 of others who write 1,000 records/s, before, ms", "{:.1f}"),
    Row("logins.busy", "– with busy processors, and no logins, ms", "{:.1f}"),
    Row("logins.others", "– during the logins, ms", "{:.1f}"),
    Row("search.before", "p99 of those who write 1,000 records/s, before the console searches, ms", "{:.1f}"),
    Row("search.busy", "– while an idle program takes as much of a processor, ms", "{:.1f}"),
    Row("search.others", "– and meanwhile, ms", "{:.1f}"),
    Row("queue.pass", "jobs of 1 KiB through a queue, RF 3, each acknowledged: jobs/s", "{:,.0f}"),
    Row("queue.pass_cpu", "– CPU of all brokers, s per million", "{:.1f}"),
    Row("queue.pass_load_cpu", "– CPU of the load program, s per million", "{:.1f}"),
    Row("queue.take", "jobs that wait, taken and acknowledged: jobs/s", "{:,.0f}"),
    Row("queue.take_cpu", "– CPU of all brokers, s per million", "{:.1f}"),
    Row("queue.take_load_cpu", "– CPU of the load program, s per million", "{:.1f}"),
    Row("queue.p50", "1,000 jobs/s of 1 KiB, from the producer to a worker: p50, ms", "{:.2f}"),
    Row("queue.p99", "– p99, ms", "{:.2f}"),
    Row("queue.p999", "– p99.9, ms", "{:.1f}"),
    Row("queue.memory", "memory of all brokers, no job waits, MiB", "{:.0f}"),
    Row("queue.memory_waiting", "– with all jobs of --waiting, MiB", "{:.0f}"),
    Row("start.first", "one broker, from exec to the first acknowledged record, s", "{:.2f}"),
    Row("recovery.first", "kill -9 of all three, from exec to the first acknowledged record, s", "{:.2f}"),
    Row("recovery.all", "– until every partition acknowledges one, s", "{:.2f}"),
]
