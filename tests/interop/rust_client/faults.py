"""Runs two instances of each example while instances and brokers are killed and paused."""

import contextlib
import json
import os
import random
import signal
import subprocess
import threading
import time
from pathlib import Path

from claims import CLAIMS, Claim
from clusters import TIMEOUT, WORK, CommandError, address, execute, until
from confluent_kafka import KafkaException, Producer
from confluent_kafka.admin import NewTopic
from report import check, expect

EXAMPLES = Path(os.environ["CLIENT_EXAMPLES"])
INSTANCES = ("first", "second")
FEED_INTERVAL = 0.02


class Instance:
    """One instance of an example, which is restarted under the same name."""

    def __init__(self, claim, name):
        self.claim, self.name = claim, name
        self.starts, self.process = 0, None

    def __str__(self):
        return f"{self.claim.program}-{self.name}"

    def start(self):
        self.starts += 1
        self.output = WORK / f"{self}-{self.starts}.out"
        command = [EXAMPLES / self.claim.program, self.claim.cluster.bootstrap]
        with open(self.output, "wb") as out, open(WORK / f"{self}.err", "ab") as err:
            self.process = subprocess.Popen(
                [*command, *self.claim.arguments(self.name)], stdout=out, stderr=err
            )

    def errors(self):
        return (WORK / f"{self}.err").read_text()[-500:]

    def printed_bytes(self):
        assert self.process.poll() is None, f"{self} has exited: {self.errors()}"
        return self.output.stat().st_size

    def kill(self):
        if self.process:
            self.process.kill()
            self.process.wait()


class Feeder(threading.Thread):
    """Writes the inputs until it is stopped."""

    def __init__(self, cluster, claims):
        super().__init__(daemon=True)
        self.claims, self.count, self.errors = claims, 0, []
        self.stopped = threading.Event()
        settings = {
            "enable.idempotence": True,
            "partitioner": "murmur2_random",
            "request.timeout.ms": 3000,
            "socket.timeout.ms": 3000,
            "topic.metadata.refresh.interval.ms": 1000,
            "on_delivery": lambda error, _: error and self.errors.append(error),
        }
        self.producer = Producer(cluster.config | settings)

    def run(self):
        while not self.stopped.wait(FEED_INTERVAL):
            for claim in self.claims:
                claim.feed(self.producer, self.count)
            self.count += 1
            self.producer.poll(0)

    def finish(self):
        """Returns the number of inputs, all of which are acknowledged."""
        self.stopped.set()
        self.join()
        expect((self.producer.flush(TIMEOUT), self.errors), (0, []))
        return self.count


class Run:
    def __init__(self, cluster, claims):
        self.cluster, self.claims = cluster, claims
        self.sides = [[Instance(claim, name) for claim in claims] for name in INSTANCES]
        self.instances = [instance for side in self.sides for instance in side]

    def await_progress(self, instances):
        """Waits until each of the instances has printed more."""
        before = {instance: instance.printed_bytes() for instance in instances}

        def without_progress():
            idle = [i for i, size in before.items() if i.printed_bytes() == size]
            busy = [i.claim for i in instances if i not in idle]
            return [str(i) for i in idle if not (i.claim.may_idle and i.claim in busy)]

        until("the instances without progress", without_progress, [])

    def members(self, group):
        # `tidelog group describe` would wait for the offsets in a paused instance's transaction.
        try:
            described = self.cluster.admin.describe_consumer_groups(
                [group], request_timeout=2
            )
            return len(described[group].result().members)
        except KafkaException as error:
            raise CommandError(error) from error

    def kill_instances(self, side):
        for instance in side:
            instance.kill()
            instance.start()

    def interrupt_instances(self, side):
        """The groups rebalance when the instances leave, and again when they return."""
        stop(side)
        self.await_progress([i for i in self.instances if i not in side])
        for instance in side:
            instance.start()

    def pause_instances(self, side):
        """The instances continue after their groups have removed them."""
        for instance in side:
            instance.process.send_signal(signal.SIGSTOP)
        for group in filter(None, (claim.group for claim in self.claims)):
            until(f"the members of {group}", lambda g=group: self.members(g), 1)
        for instance in side:
            instance.process.send_signal(signal.SIGCONT)

    def await_other_leaders(self, broker):
        other = next(id for id in self.cluster.ids if id != broker)

        def leads():
            server = address(self.cluster.site, other)
            topics = json.loads(execute("kcat", "-b", server, "-m2", "-LJ"))["topics"]
            return {p["leader"] for t in topics for p in t["partitions"]} & {broker, -1}

        until(f"other brokers replace broker {broker}", leads, set())

    def kill_broker(self, broker):
        self.cluster.kill(broker)
        self.await_other_leaders(broker)
        self.await_progress(self.instances)
        self.cluster.start(broker)

    def pause_broker(self, broker):
        process = self.cluster.processes[broker]
        process.send_signal(signal.SIGSTOP)
        self.await_other_leaders(broker)
        process.send_signal(signal.SIGCONT)

    def await_replicas(self):
        def lagging():
            topics = self.cluster.metadata()["topics"]
            return {
                t["topic"]
                for t in topics
                for p in t["partitions"]
                if len(p["isrs"]) < 3
            }

        until("the topics with lagging replicas", lagging, set())

    def inject(self, brokers, rounds, choices):
        faults = [
            (self.kill_instances, self.sides),
            (self.interrupt_instances, self.sides),
            (self.pause_instances, self.sides),
            (self.kill_broker, brokers),
            (self.pause_broker, brokers),
        ]
        for _ in range(rounds):
            for fault, targets in choices.sample(faults, len(faults)):
                self.await_progress(self.instances)
                self.await_replicas()
                fault(choices.choice(targets))
        self.await_progress(self.instances)


def stop(instances):
    for instance in instances:
        instance.process.send_signal(signal.SIGINT)
    for instance in instances:
        status = instance.process.wait(TIMEOUT)
        assert status == 0, f"{instance} exited with {status}: {instance.errors()}"


def await_results(claim: Claim, count: int) -> None:
    """Waits for as long as results appear, because a slow machine builds up a backlog."""
    fewest = count + 1

    def stalled() -> set[object]:
        nonlocal fewest
        missing = claim.missing(count)
        if len(missing) >= fewest:
            return missing
        fewest = len(missing)
        return set()

    while fewest:
        until("the missing results", stalled, set())
        time.sleep(0.1)


def run(cluster, brokers, rounds, seed):
    """Applies each kind of fault `rounds` times. Only the given brokers fail."""
    name = type(cluster).__name__
    with cluster, contextlib.ExitStack() as cleanup:
        claims = [claim(cluster) for claim in CLAIMS]
        topics = [NewTopic(topic, 4, 3) for claim in claims for topic in claim.topics]
        for created in cluster.admin.create_topics(topics).values():
            created.result()
        run, feeder = Run(cluster, claims), Feeder(cluster, claims)
        for instance in run.instances:
            cleanup.callback(instance.kill)
            instance.start()
        feeder.start()
        with check(f"{name}: the examples continue after each fault (seed {seed})"):
            run.inject(brokers, rounds, random.Random(seed))
        count = feeder.finish()
        for claim in claims:
            with check(f"{name}: {claim.program}: {claim.text} ({count} inputs)"):
                await_results(claim, count)
                stop([i for i in run.instances if i.claim is claim])
                claim.check(count)
