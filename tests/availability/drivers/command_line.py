"""The driver of Tidelog's command line, and thus of its client. clients.py describes its input and output.

`tidelog produce` prints no acknowledgements, so a write counts when a consumer has read it. A group's record counts
when it is printed, which is before its offset is committed.
"""

import json
import subprocess
import sys
import threading
import time

BINARY, BOOTSTRAP, TOPIC = sys.argv[1:]
TARGET = [TOPIC, "--bootstrap", BOOTSTRAP]
PAUSE_SECONDS = 0.25


def consume(*options: str) -> None:
    subprocess.Popen(
        [BINARY, "consume", *TARGET, "--follow", *options], stdin=subprocess.DEVNULL
    )


def write(name: str, partitions: int) -> None:
    command = [BINARY, "produce", *TARGET, "--input", "json", "--keep-partitions"]
    producer = subprocess.Popen(command, stdin=subprocess.PIPE, text=True)
    while True:
        for partition in range(partitions):
            record = {"partition": partition, "key": name, "value": "x" * 2000}
            print(json.dumps(record), file=producer.stdin, flush=True)
        time.sleep(PAUSE_SECONDS)


consume("--format", r"%k %p\n")
for line in sys.stdin:
    role, client, count = line.split()
    if role == "group":
        consume("--group", client, "--format", rf"{client} %p\n")
    else:
        threading.Thread(target=write, args=(client, int(count)), daemon=True).start()
