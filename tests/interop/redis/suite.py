"""The stream tests of redis-py's source package, in RESP2 and RESP3."""

import os
import subprocess
import sys
from xml.etree import ElementTree

from report import check, expect, failures
from temporary import cluster

# The tests that use what docs/reference/redis.md refuses, and their errors.
REFUSED = {
    "test_xadd": "explicit IDs",
    "test_xadd_explicit_ms": "explicit IDs",
}
PASSING = 35


def run(built: str, address: str, protocol: int) -> None:
    report = f"{built}/resp{protocol}.xml"
    command = [
        sys.executable,
        "-m",
        "pytest",
        "-q",
        "--tb=short",
        "tests/test_commands.py",
        "-k",
        "test_x",
    ]
    # The defaults of these options name other ports, and so can the environment.
    command += [
        f"--redis{kind}-url=redis://{address}/0" for kind in ("", "-mod", "-ssl")
    ]
    command += [f"--protocol={protocol}", f"--junit-xml={report}"]
    ended = subprocess.run(
        command,
        cwd=f"{built}/sources",
        env={"PATH": os.defpath},
        stdout=sys.stderr,
        check=False,
    )
    expect(ended.returncode, 1)
    cases = list(ElementTree.parse(report).iter("testcase"))
    failed = {
        case.get("name"): it.get("message")
        for case in cases
        for it in case
        if it.tag != "skipped"
    }
    expect(sorted(failed), sorted(REFUSED))
    assert all(error in failed[name] for name, error in REFUSED.items()), failed
    expect(sum(len(case) == 0 for case in cases), PASSING)


def main(binary: str, built: str) -> None:
    with cluster(binary, "redis") as brokers:
        for protocol in 2, 3:
            with check(
                f"redis-py's stream tests in RESP{protocol}: {PASSING} pass, {len(REFUSED)} are refused"
            ):
                run(built, brokers[protocol - 1].endpoints["redis"], protocol)
    sys.exit(bool(failures))


if __name__ == "__main__":
    main(*sys.argv[1:])
