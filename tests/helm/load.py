"""A librdkafka producer that writes throughout a test, and the check that no acknowledged record is lost.

As a program, it takes the client's settings as JSON, and prints `PARTITION OFFSET VALUE` for each acknowledgement.
"""

import itertools
import json
import os
import select
import subprocess
import sys

from confluent_kafka import Producer

TOPIC = "orders"
PARTITIONS = 6
# Each round writes one record to each partition.
ROUND_SECONDS = 0.1
MAX_IN_FLIGHT = 600


class Load:
    def __init__(self, sandbox, settings):
        self.sandbox, self.settings = sandbox, settings
        self.output = sandbox.directory / "acknowledged"
        self.errors = sandbox.directory / "producer.log"
        program = [sys.executable, "-B", __file__, json.dumps(settings)]
        with open(self.output, "w") as output, open(self.errors, "w") as errors:
            self.process = subprocess.Popen(
                sandbox.client_entry_point() + program,
                cwd=sandbox.directory,
                env={"PATH": os.environ["PATH"]},
                stdin=subprocess.PIPE,
                stdout=output,
                stderr=errors,
            )

    def close(self):
        self.process.kill()
        self.process.communicate()

    def acknowledged(self):
        # The last line may be incomplete.
        return self.output.read_text().split("\n")[:-1]

    def has_written_everywhere(self, since):
        """Whether every partition has acknowledged a record after the first `since` acknowledgements."""
        assert self.process.poll() is None, self.errors.read_text()[-3000:]
        partitions = {line.split()[0] for line in self.acknowledged()[since:]}
        return len(partitions) == PARTITIONS

    def finish(self):
        """Stops the producer, and returns the stored records in the form of acknowledgements."""
        self.process.communicate(timeout=300)
        assert self.process.returncode == 0, self.errors.read_text()[-3000:]
        options = [f"-X{name}={value}" for name, value in self.settings.items()]
        output = self.sandbox.client(
            "kcat", "-m60", *options, "-Ceq", f"-t{TOPIC}", "-f%p %o %s\n"
        )
        return set(output.splitlines())

    def verify(self):
        """The topic must hold exactly the acknowledged records, at their acknowledged offsets."""
        stored, acknowledged = self.finish(), set(self.acknowledged())
        lost, extra = sorted(acknowledged - stored), sorted(stored - acknowledged)
        assert not lost, f"{len(lost)} records are lost, such as {lost[:5]}"
        assert not extra, f"{len(extra)} records are duplicates, such as {extra[:5]}"
        return len(acknowledged)

    def verify_after_loss(self, survived):
        """The first `survived` acknowledged records must be stored. Returns how many later ones are not."""
        stored, acknowledged = self.finish(), self.acknowledged()
        lost = sorted(set(acknowledged[:survived]) - stored)
        assert not lost, f"{len(lost)} records are lost, such as {lost[:5]}"
        assert acknowledged[-1] in stored
        return len(set(acknowledged) - stored)


def report(error, message):
    if error:
        sys.exit(f"a record was rejected: {error}")
    print(message.partition(), message.offset(), message.value().decode(), flush=True)


def produce(settings):
    """Writes until standard input is closed."""
    producer = Producer(
        settings | {"enable.idempotence": True, "acks": "all", "message.timeout.ms": 0}
    )
    values = itertools.count()
    while not select.select([sys.stdin], [], [], ROUND_SECONDS)[0]:
        producer.poll(0)
        if len(producer) < MAX_IN_FLIGHT:
            for partition in range(PARTITIONS):
                value = str(next(values))
                producer.produce(TOPIC, value, partition=partition, on_delivery=report)
    producer.flush()


if __name__ == "__main__":
    produce(json.loads(sys.argv[1]))
