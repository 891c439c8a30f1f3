#!/usr/bin/env python3
"""Compares the rate of `tidelog search` with that of the consumer of `tidelog bench`.

Each sample fills a new topic on a temporary broker. The search is timed as a whole process.
The exit code is 1 if the median ratio is below one half for a record size.
"""

import argparse
import json
import statistics
import subprocess
import sys
import time


def sample(binary: str, bootstrap: str, topic: str, records: int, size: int) -> float:
    def tidelog(line: str) -> str:
        return subprocess.check_output(
            [binary, *line.split(), "--bootstrap", bootstrap, "--json"], text=True
        )

    tidelog(f"topic create {topic} --partitions 6")
    bench = json.loads(
        tidelog(f"bench --topic {topic} --records {records} --record-bytes {size}")
    )
    consumed = float(bench["read"]["records_per_second"])
    tidelog(f"produce {topic} paid --key order-17")
    started = time.monotonic()
    printed = tidelog(f"search {topic} --key order-17")
    searched = records / (time.monotonic() - started)
    summary = json.loads(printed.splitlines()[-1])["summary"]
    if summary["matches"] != 1 or summary["records"] <= records:
        sys.exit(f"the search has missed records: {summary}")
    tidelog(f"topic delete {topic}")
    print(
        f"{size} bytes: consumer {consumed:.0f} records/s, search {searched:.0f} records/s",
        flush=True,
    )
    return searched / consumed


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--binary", default="target/release/tidelog")
    parser.add_argument(
        "--megabytes", type=int, default=500, help="the size of each topic"
    )
    parser.add_argument("--samples", type=int, default=3)
    args = parser.parse_args()
    medians = []
    with subprocess.Popen(
        [args.binary, "dev", "--temporary", "--brokers", "1"], stdout=subprocess.PIPE
    ) as broker:
        try:
            assert broker.stdout is not None
            bootstrap = json.loads(broker.stdout.readline())["bootstrap"]
            for size in (100, 1024):
                records = args.megabytes * 10**6 // size
                topics = [f"search-{size}-{n}" for n in range(args.samples)]
                medians.append(
                    statistics.median(
                        sample(args.binary, bootstrap, t, records, size) for t in topics
                    )
                )
                print(f"{size} bytes: median ratio {medians[-1]:.2f}", flush=True)
        finally:
            broker.terminate()
    return int(min(medians) < 0.5)


if __name__ == "__main__":
    sys.exit(main())
