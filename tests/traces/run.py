#!/usr/bin/env python3
"""Shows a record's trace to a real OpenTelemetry Collector, as docs/guides/monitoring.md says.

tests/traces/run.py --binary PATH

Needs Go, which fetches the collector's modules and builds it.
"""

import argparse
import re
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1]))
from launcher import processes
from launcher.broker import start_command
from launcher.waiting import Pending, until
from ports import free_port

HERE = Path(__file__).resolve().parent
LIMIT = 30.0
TRACE, PARENT = "4bf92f3577b34da6a3ce929d0e0e4736", "00f067aa0ba902b7"

SETTINGS = """
receivers: {otlp: {protocols: {http: {endpoint: "ADDRESS"}}}}
exporters: {debug: {verbosity: detailed}}
service:
  telemetry: {metrics: {level: none}}
  pipelines: {traces: {receivers: [otlp], exporters: [debug]}}
"""


def free_address() -> str:
    return f"127.0.0.1:{free_port()}"


@contextmanager
def running(log: Path, *words: str | Path) -> Iterator[None]:
    """A program that ends with the `with`."""
    process = processes.start(words, log, own_session=False)
    try:
        yield
    finally:
        process.terminate()
        process.wait(LIMIT)


def until_there(path: Path, what: str, count: int) -> str:
    """What a program has printed, once something is in it so often."""

    def printed() -> str:
        if (text := path.read_text()).count(what) < count:
            raise Pending(text)
        return text

    return until(f"{count} times {what!r}", printed, LIMIT, 0.1, error=SystemExit)


def spans(text: str) -> set[tuple[str, str]]:
    """Names and traces."""
    fields = r"Trace ID +: (\w+)(?s:.*?)Name +: (.+)"
    return {(name, trace) for trace, name in re.findall(fields, text)}


def main() -> None:
    options = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawTextHelpFormatter
    )
    options.add_argument(
        "--binary", type=Path, required=True, help="the `tidelog` to try"
    )
    tidelog = options.parse_args().binary.resolve()
    with tempfile.TemporaryDirectory() as place:
        folder = Path(place)
        collector = folder / "collector"
        subprocess.run(
            ["go", "build", "-o", collector, "."], cwd=HERE / "collector", check=True
        )
        otlp, bootstrap = free_address(), free_address()
        settings = folder / "collector.yaml"
        settings.write_text(SETTINGS.replace("ADDRESS", otlp))
        broker = {
            "data.dir": folder / "data",
            "listeners": bootstrap,
            "peer.listener": free_address(),
            "otel.exporter.otlp.endpoint": f"http://{otlp}",
        }
        printed = folder / "collector.log"
        with (
            running(printed, collector, "--config", f"file:{settings}"),
            running(folder / "broker.log", *start_command(tidelog, broker)),
        ):
            until_there(printed, "Everything is ready", 1)

            def run(*words: str, given: str = "") -> str:
                done = subprocess.run(
                    [tidelog, *words, "--bootstrap", bootstrap],
                    input=given,
                    stdout=subprocess.PIPE,
                    text=True,
                    check=True,
                )
                return done.stdout

            run("topic", "create", "orders")
            header = f"traceparent=00-{TRACE}-{PARENT}-01"
            run("produce", "orders", "--header", header, given="hello\n")
            assert run("consume", "orders") == "hello\n"
            found = spans(until_there(printed, "Span #", 3))
        expected = {
            (f"{what} orders", TRACE) for what in ("produce", "replicate", "fetch")
        }
        assert found == expected, found
        print("the collector has the record's trace, with three spans")


if __name__ == "__main__":
    main()
