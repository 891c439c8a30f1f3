"""The cases of compare.py. A scene is what is measured on one fresh cluster; it yields the values of its rows."""
import concurrent.futures
import dataclasses
import shutil
import sys
import time
import typing

from . import disk, load, neighbours
from .rabbitmq import QuorumQueues
from .report import Row

PARTITIONS = 6
MANY = 1000
RECOVERY_PARTITIONS = 12
WORKERS = 6
IDLE_SECONDS = 10
MB, GB = 1e-6, 1e-9


@dataclasses.dataclass(frozen=True)
class Scene:
    cases: tuple
    play: typing.Callable
    # Systems that are measured in this scene only.
    beside: tuple = ()


def loaded(cluster, case, mode, **flags):
    """Runs the load: what it told, and what the brokers spent on it."""
    before = cluster.cpu_seconds()
    told = load.run(mode, cluster.bootstrap, **flags)
    spent = cluster.cpu_seconds() - before
    return told, {f"{case}.cpu": spent, f"{case}.memory": cluster.resident_mib()}


def transfer(cluster, case, mode, records, size, **flags):
    """Produces or consumes as fast as it goes."""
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


def create(cluster, topic, partitions):
    return load.run("create", cluster.bootstrap, topic=topic, partitions=partitions, rf=cluster.nodes)


def warm_up(cluster, options):
    """A JVM compiles what runs often: it has to, before it is judged."""
    create(cluster, "warm-up", PARTITIONS)
    load.run("produce", cluster.bootstrap, topic="warm-up", records=records(options, 200_000))
    load.run("offer", cluster.bootstrap, topic="warm-up", rate=2000, seconds=options.warm_up + 0.1, size=200, read=True)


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
    create(cluster, "produce1k", PARTITIONS)
    return transfer(cluster, "produce1k", "produce", records(options, 1_000_000), 1024, topic="produce1k")


def consume(cluster, options):
    """What `produce1k` wrote, or the same again when that is not measured."""
    if "produce1k" not in options.cases:
        produce1k(cluster, options)
    # Some machines take pages out of the cache that were not used for seconds.
    load.run("consume", cluster.bootstrap, topic="produce1k", records=records(options, 1_000_000))
    return transfer(cluster, "consume", "consume", records(options, 1_000_000), 1024, topic="produce1k")


def produce100(cluster, options):
    create(cluster, "produce100", PARTITIONS)
    return transfer(cluster, "produce100", "produce", records(options, 4_000_000), 100, topic="produce100")


def latency(cluster, options):
    create(cluster, "latency", 1)
    told, _ = loaded(cluster, "latency", "offer", topic="latency", rate=1000, seconds=max(1, 10 * options.scale), size=200,
                     linger="0s", read=True)
    if told["errors"] or told["refused"]:
        sys.exit(f"latency: not all records were acknowledged: {told}")
    return {f"latency.{name}": told["ack_ms"][name] for name in ("p50", "p99", "p999")} | {
        f"latency.read_{name}": told["read_ms"][name] for name in ("p50", "p99", "p999")}


def beside(cluster, options):
    """Single records, while others write 20 MB/s to partitions of their own."""
    create(cluster, "beside", 1)
    create(cluster, "others", PARTITIONS)
    seconds = max(1, 12 * options.scale)
    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        others = pool.submit(load.run, "offer", cluster.bootstrap, topic="others", rate=20_000, seconds=seconds + 2,
                             size=1024, linger="5ms")
        time.sleep(1)
        told = load.run("offer", cluster.bootstrap, topic="beside", rate=1000, seconds=seconds, size=200, linger="0s")
        others.result()
    return {f"beside.{name}": told["ack_ms"][name] for name in ("p50", "p99", "p999")}


def many_new(cluster, options):
    before = cluster.cpu_seconds()
    created = create(cluster, "many", MANY)
    values = transfer(cluster, "many_new", "produce", records(options, 500_000), 200, topic="many", linger="20ms")
    return values | {"many_new.create": created["seconds"], "many_new.cpu": cluster.cpu_seconds() - before}


def many_written(cluster, options):
    """So much that the disk cannot leave its work for afterwards."""
    if "many_new" not in options.cases:
        many_new(cluster, options)
    return transfer(cluster, "many_written", "produce", records(options, 1_500_000), 1024, topic="many", linger="20ms")


def idle_written(cluster, options):
    if not {"many_new", "many_written"} & set(options.cases):
        many_new(cluster, options)
    return idle(cluster, options, "idle_written")


LOADED = {"produce1k": produce1k, "produce100": produce100, "latency": latency, "beside": beside,
          "consume": consume, "many_new": many_new, "many_written": many_written,
          "idle_written": idle_written}


def play_loaded(system, options, chosen):
    with system(options) as cluster:
        cluster.exec()
        cluster.wait()
        warm_up(cluster, options)
        for case in chosen:
            yield LOADED[case](cluster, options)


def play_idle(system, options, chosen):
    with system(options) as cluster:
        cluster.exec()
        cluster.wait()
        if "idle_empty" in chosen:
            yield idle(cluster, options, "idle_empty")
        if "idle_many" in chosen:
            yield idle_many(cluster, options)


def play_single(system, options, chosen):
    with system(options, nodes=1) as cluster:
        flags = {"topic": "first", "partitions": 1, "rf": 1, "size": 200, "create": True}
        with load.Background("first", cluster.bootstrap, **flags) as first:
            cluster.exec()
            acknowledged = first.result()["first"] - cluster.started
        if "start" in chosen:
            yield {"start.first": acknowledged}
        if "produce_single" in chosen:
            warm_up(cluster, options)
            count = records(options, 1_000_000)
            for case, partitions in (("produce_single", PARTITIONS), ("produce_one", 1)):
                create(cluster, case, partitions)
                yield transfer(cluster, case, "produce", count, 1024, topic=case)
                yield transfer(cluster, f"{case}_large", "produce", count, 1024, topic=case, batch=1_000_000)


def play_disk(system, options, _chosen):
    """No broker runs."""
    with system(options) as cluster:
        late = disk.small_writes_ms(cluster.folder, cluster.nodes, max(1, 10 * options.scale))
        yield {f"disk.{name}": ms for name, ms in late.items()}
        total = records(options, 1_000_000) * 1024
        yield {f"disk.{files}": disk.synced_bytes_per_second(cluster.folder, files, total) for files in (1, 8)}
        # About what gathers for one sync of a segment under these loads.
        for case, files, batch in (("disk_six", 3 * PARTITIONS, 250_000), ("disk_many", 3 * MANY, 100_000)):
            alone = disk.segments_alone(cluster.folder, files, batch, 3 * total)
            yield {f"{case}.{name}": value for name, value in alone.items()}


def play_tls(system, options, _chosen):
    """The same records in plain text and over TLS, to the same brokers."""
    with system(options, tls="SSL") as cluster:
        cluster.exec()
        cluster.wait()
        warm_up(cluster, options)
        for case, flags in (("plain", {}), ("tls", cluster.encrypted())):
            create(cluster, case, PARTITIONS)
            for mode in ("produce", "consume"):
                yield transfer(cluster, f"{case}_{mode}", mode, records(options, 1_000_000), 1024, topic=case, **flags)


def play_logins(system, options, _chosen):
    with system(options, tls="SASL_SSL") as cluster:
        cluster.exec()
        cluster.wait()
        warm_up(cluster, options)
        create(cluster, "others", 1)
        yield neighbours.beside_logins(cluster)


def play_search(system, options, _chosen):
    if not system.has_console:
        return
    with system(options) as cluster:
        need_disk(cluster, options, "search", neighbours.SEARCHED * 1024)
        cluster.exec()
        cluster.wait()
        warm_up(cluster, options)
        create(cluster, "searched", PARTITIONS)
        load.run("produce", cluster.bootstrap, topic="searched", records=neighbours.SEARCHED, size=1024)
        create(cluster, "others", PARTITIONS)
        yield neighbours.beside_search(cluster)


def need_disk(cluster, options, case, written):
    free = shutil.disk_usage(cluster.folder).free
    needed = written * cluster.nodes * 1.15
    if free < needed:
        sys.exit(f"{case}: {needed * GB:.0f} GB are needed in {options.work}, {free * GB:.0f} GB are free; "
                 "choose another folder with --work, or less with --recovery-gb or --waiting")


def play_recovery(system, options, chosen):
    size = 1024
    written = int(options.recovery_gb / GB) // size
    with system(options) as cluster:
        need_disk(cluster, options, "recovery", options.recovery_gb / GB)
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


def play_queue(system, options, _chosen):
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

    waiting, some = options.waiting, records(options, 500_000)
    with system(options) as cluster:
        need_disk(cluster, options, "queue", waiting * 1024)
        cluster.exec()
        cluster.wait()
        for topic in ("warm-up", "pass", "jobs", "waiting"):
            cluster.make_queue(topic, PARTITIONS)
        run("pass", "warm-up", records=records(options, 200_000))
        run("jobs", "warm-up", rate=1000, seconds=options.warm_up + 0.1)
        before = cluster.cpu_seconds()
        yield spent("pass", some, run("pass", "pass", records=some), before)
        told = run("jobs", "jobs", rate=1000, seconds=max(1, 10 * options.scale), linger="0s")
        yield {f"queue.{name}": told["read_ms"][name] for name in ("p50", "p99", "p999")}
        memory = cluster.resident_mib()
        run("put", "waiting", records=waiting)
        # Its workers have begun, and are gone.
        run("take", "waiting", records=waiting // 100)
        yield {"queue.memory": memory, "queue.memory_waiting": cluster.resident_mib()}
        before, some = cluster.cpu_seconds(), min(some, waiting // 2)
        yield spent("take", some, run("take", "waiting", records=some), before)


SCENES = [
    Scene(("idle_empty", "idle_many"), play_idle),
    Scene(tuple(LOADED), play_loaded),
    Scene(("start", "produce_single"), play_single),
    Scene(("disk",), play_disk),
    Scene(("tls",), play_tls),
    Scene(("logins",), play_logins),
    Scene(("search",), play_search),
    Scene(("queue",), play_queue, beside=(QuorumQueues,)),
    Scene(("recovery",), play_recovery),
]


def names():
    return [case for scene in SCENES for case in scene.cases]


ROWS = [
    Row("produce1k.bytes", "produce 1 KiB, 6 partitions, RF 3: MB/s", "{:.0f}", MB),
    Row("produce1k.cpu_per_gb", "– CPU of all brokers, s per GB", "{:.1f}"),
    Row("produce1k.load_cpu_per_gb", "– CPU of the load program, s per GB", "{:.1f}"),
    Row("produce1k.disk_written", "– the disk writes meanwhile, MB/s", "{:.0f}", MB),
    Row("produce1k.memory", "– memory of all brokers afterwards, MiB", "{:.0f}"),
    Row("produce100.records", "produce 100 B, 6 partitions, RF 3: million records/s", "{:.2f}", 1e-6),
    Row("produce100.cpu_per_gb", "– CPU of all brokers, s per GB", "{:.1f}"),
    Row("produce100.load_cpu_per_gb", "– CPU of the load program, s per GB", "{:.1f}"),
    Row("latency.p50", "1,000 records/s of 200 B, RF 3, acknowledged: p50, ms", "{:.2f}"),
    Row("latency.p99", "– p99, ms", "{:.2f}"),
    Row("latency.p999", "– p99.9, ms", "{:.1f}"),
    Row("latency.read_p50", "– seen by a consumer: p50, ms", "{:.2f}"),
    Row("latency.read_p99", "– p99, ms", "{:.2f}"),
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
