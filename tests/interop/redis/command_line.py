"""Runs redis-cli against Tidelog."""

import shutil
import subprocess
import sys

from report import check, expect, failures
from temporary import cluster, output


def command_line(port: int) -> None:
    cli = ["redis-cli", "-h", "127.0.0.1", "-p", str(port)]
    added = output(*cli, "XADD", "cli", "*", "a", "b c")
    for protocol in "-2", "-3":
        expect(output(*cli, protocol, "XRANGE", "cli", "-", "+"), f"{added}a\nb c\n")
    subprocess.run(
        [*cli, "--pipe"],
        input=b"XADD cli * a b\r\n" * 999,
        stdout=sys.stderr,
        check=True,
    )
    expect(subprocess.check_output(cli, input=b"XLEN cli\n"), b"1000\n")
    expect(output(*cli, "--scan", "--pattern", "c*"), "cli\n")


def main(binary: str) -> None:
    if not shutil.which("redis-cli"):
        print("skipped redis-cli: neither it nor micromamba is installed")
        return
    with (
        cluster(binary, "redis") as brokers,
        check("redis-cli adds, pipes, reads and scans"),
    ):
        command_line(brokers[0].port("redis"))
    sys.exit(bool(failures))


if __name__ == "__main__":
    main(sys.argv[1])
