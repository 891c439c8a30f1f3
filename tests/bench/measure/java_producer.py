"""Runs Kafka's own producer: tests/bench/java/DefaultProducer.java."""

import atexit
import functools
import shutil
import subprocess
import sys

from . import clusters, load, processes

MAIN_CLASS = "DefaultProducer"
SOURCE = load.HERE / "java" / f"{MAIN_CLASS}.java"
CLASSES = load.BUILT / "java-producer"
HEAP = "512m"
UNLIMITED = 2**63 - 1


def install(kafka_version: str) -> None:
    """Fetches Kafka's jars if necessary, and compiles the program."""
    if not shutil.which("javac"):
        sys.exit("the Java producer needs javac: install a JDK, version 17 or later")
    jars = f"{clusters.jars(kafka_version)}/*"
    CLASSES.mkdir(parents=True, exist_ok=True)
    # Without -proc:none, javac would run the annotation processor in Log4j's jar.
    command = ["javac", "-proc:none", "-cp", jars, "-d", str(CLASSES), str(SOURCE)]
    subprocess.run(command, check=True)


class JavaProducer:
    """A JVM that runs one load after another, and so keeps its compiled code."""

    def __init__(self, kafka_version: str) -> None:
        classpath = f"{CLASSES}:{clusters.jars(kafka_version)}/*"
        self.process = subprocess.Popen(
            ["java", f"-Xms{HEAP}", f"-Xmx{HEAP}", "-cp", classpath, MAIN_CLASS],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        )
        self.completed_loads = 0

    def produce(self, bootstrap: str, topic: str, records: int, size: int) -> float:
        """Returns the seconds from the first record to the last acknowledgement."""
        return self.run(bootstrap, topic, records, size, UNLIMITED)[1]

    def produce_for(
        self, bootstrap: str, topic: str, seconds: float, size: int
    ) -> tuple[int, float]:
        """Sends for `seconds`. Returns the records, and the seconds until the last acknowledgement."""
        return self.run(bootstrap, topic, UNLIMITED, size, int(seconds * 1e9))

    def run(
        self, bootstrap: str, topic: str, records: int, size: int, nanos: int
    ) -> tuple[int, float]:
        assert self.process.stdin and self.process.stdout, "both are pipes"
        request = (bootstrap, topic, records, size, nanos)
        print(*request, file=self.process.stdin, flush=True)
        response = self.process.stdout.readline()
        if not response:
            status = self.process.wait()
            sys.exit(f"the Java producer exited with {status} while writing {topic}")
        self.completed_loads += 1
        sent, elapsed_nanos = map(int, response.split())
        return sent, elapsed_nanos / 1e9

    def cpu_seconds(self) -> float:
        return float(processes.cpu_seconds([self.process.pid]))


@functools.cache
def shared(kafka_version: str) -> JavaProducer:
    """The JVM that drives every system, so that all of them get an equally warm client."""
    producer = JavaProducer(kafka_version)
    atexit.register(processes.stop, [producer.process])
    return producer
