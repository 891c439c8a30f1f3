"""Consumers get past erased batches: erased.py TIDELOG BOOTSTRAP LIBRARY=COMMAND...

The log has a batch that has lost one record, more erased batches in a row than one fetch returns, and an erased batch at
its end. Each member of a group (see member.py) must read the other records, and then one that arrives later.
"""

import contextlib
import subprocess
import sys
import tempfile
import time
import uuid
from pathlib import Path

from confluent_kafka import Producer

binary, bootstrap, *members = sys.argv[1:]
# An erased batch has 61 bytes, and clients fetch 1 MiB of a partition.
LONG_RUN = 20_000
TIMEOUT_SECONDS = 90


def tidelog(line):
    command = [binary, *line.split(), "--bootstrap", bootstrap]
    subprocess.run(command, check=True, stdout=subprocess.DEVNULL)


def write(topic, keys, batch_records):
    # An idempotent producer has only five batches in flight.
    settings = {"bootstrap.servers": bootstrap, "enable.idempotence": len(keys) < 10}
    producer = Producer(settings | {"batch.num.messages": batch_records})
    producer.list_topics(topic)
    for key in keys:
        producer.produce(topic, b"value", key, partition=0)
    assert producer.flush(TIMEOUT_SECONDS) == 0


def offsets_in(log):
    lines = [line.split() for line in log.read_text().split("\n")[:-1]]
    runs = [range(int(line[3]), int(line[4])) for line in lines if line[:1] == ["R"]]
    return [offset for run in runs for offset in run]


def wait_for(logs, expected):
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while time.monotonic() < deadline:
        if all(offsets_in(log) == expected for log in logs.values()):
            return
        time.sleep(0.1)


def main():
    topic = f"erased-{uuid.uuid4().hex}"
    tidelog(f"topic create {topic} --partitions 1")
    write(topic, ["stays", "goes", "stays"], 3)
    write(topic, ["goes"] * LONG_RUN + ["stays", "goes"], 1)
    tidelog(f"topic erase {topic} --key goes --execute")
    expected = [0, 2, LONG_RUN + 3]
    logs = {}
    with tempfile.TemporaryDirectory() as work, contextlib.ExitStack() as running:
        for library, command in (member.split("=", 1) for member in members):
            logs[library] = Path(work, library)
            process = subprocess.Popen(
                [*command.split(), bootstrap, f"{topic}-{library}", topic],
                stdout=running.enter_context(logs[library].open("w")),
            )
            running.enter_context(process)
            running.callback(process.kill)
        wait_for(logs, expected)
        write(topic, ["later"], 1)
        expected.append(LONG_RUN + 5)
        wait_for(logs, expected)
        for library, log in logs.items():
            found = offsets_in(log)
            verdict = "pass" if found == expected else "FAIL"
            print(f"{verdict} {library} gets past erased batches: {found[:9]}")


main()
