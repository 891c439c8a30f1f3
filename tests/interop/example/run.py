"""Runs docs/examples/order.py with each protocol on another broker, and compares its output with the guide."""

import re
import socket
import subprocess
import sys
from pathlib import Path

from report import check, expect, failures
from temporary import cluster, output

binary, docs = sys.argv[1], Path(sys.argv[2])
with cluster(binary, "rest,amqp,mqtt") as (first, second, third):
    example = [
        sys.executable,
        docs / "examples/order.py",
        f"--rest={first.http.removeprefix('http://')}",
        f"--kafka={first.kafka}",
        f"--amqp={second.endpoints['amqp']}",
        f"--mqtt={third.endpoints['mqtt']}",
    ]

    with check("one order and its trace id cross REST, Kafka, AMQP retries and MQTT"):
        printed = output(*example)
        documented = re.search(
            r"```text\n(.*?)```", (docs / "guides/one-log.md").read_text(), re.DOTALL
        )[1]
        varying = re.compile(r"\b[0-9a-f]{32}\b|\d+\.\d(?= s)")
        expect(varying.sub("_", printed), varying.sub("_", documented))
        expect(len({line.split()[0] for line in printed.splitlines()}), 1)
        _, retry, last = map(float, re.findall(r"after ([\d.]+) s", printed))
        assert retry >= 0.5 and last >= 1.0, printed

    with check("the example names a missing front end"), socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        address = f"127.0.0.1:{closed.getsockname()[1]}"
        done = subprocess.run(
            [*example, f"--mqtt={address}"],
            capture_output=True,
            text=True,
            timeout=120,
            check=False,
        )
        expect((done.returncode, done.stdout), (1, ""))
        assert done.stderr.startswith(f"MQTT at {address} failed"), done.stderr

    with check("the example follows its own order past that of an interrupted run"):
        output(
            *(binary, "produce", "shop-orders", '{"tea": 3}'),
            f"--header=traceparent=00-{'1' * 32}-{'1' * 16}-01",
            f"--bootstrap={first.kafka}",
        )
        lines = [line.split() for line in output(*example).splitlines()]
        own = [protocol for trace, protocol, *_ in lines if trace == lines[0][0]]
        expect(own, ["REST", "Kafka", "AMQP", "AMQP", "AMQP", "MQTT"])
sys.exit(bool(failures))
