"""redis-py, ioredis and node-redis on three brokers, of which a leader is killed."""

import json
import re
import subprocess
import sys
from pathlib import Path

import redis
from report import check, expect, failures
from temporary import cluster, output
from tidelog import Node

GUIDE = Path(__file__).parents[3] / "docs/guides/redis.md"
JOBS = 100


def guide(address: str) -> None:
    code = re.search(r"```python\n(.*?)```", GUIDE.read_text(), re.DOTALL)[1]
    before, after = code.split("127.0.0.1:6379")
    expect(
        output(sys.executable, "-c", before + address + after),
        "{'item': 'tea', 'count': '3'}\n",
    )


def add(address: str, protocol: int, numbers: range) -> None:
    client = redis.from_url(f"redis://{address}", protocol=protocol, socket_timeout=60)
    pipeline = client.pipeline()
    for number in numbers:
        pipeline.xadd("jobs", {"number": number})
    ids = pipeline.execute()
    expect([entry[0] for entry in client.xrange("jobs", ids[0])], ids)


def killed_leader(binary: str, built: str, brokers: list[Node]) -> None:
    add(brokers[0].endpoints["redis"], 2, range(JOBS // 2))
    described = output(
        binary, "topic", "describe", "jobs", "--json", "-b", brokers[0].kafka
    )
    leader = json.loads(described)["partitions"][0]["leader"]
    brokers = sorted(brokers, key=lambda broker: broker.id != leader)
    doomed, second, third = (broker.endpoints["redis"] for broker in brokers)
    client = redis.from_url(f"redis://{third}", socket_timeout=60)
    client.xgroup_create("jobs", "workers", 0)
    command = ["node", f"{built}/worker.js", str(JOBS), doomed, second]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as worker:
        try:
            expect(worker.stdout.readline(), "10\n")
            brokers[0].kill()
            add(third, 3, range(JOBS // 2, JOBS))
            expect(json.loads(worker.communicate(timeout=120)[0]), list(range(JOBS)))
        finally:
            worker.kill()
    expect(client.xpending("jobs", "workers")["pending"], 0)


def main(binary: str, built: str) -> None:
    with cluster(binary, "redis") as brokers:
        with check("the example of the Redis guide"):
            guide(brokers[0].endpoints["redis"])
        with check(
            "redis-py to ioredis to node-redis, the leader killed with pending entries: each job once, in order"
        ):
            killed_leader(binary, built, brokers)
    sys.exit(bool(failures))


if __name__ == "__main__":
    main(*sys.argv[1:])
