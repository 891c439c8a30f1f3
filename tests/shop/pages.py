"""Checks that the pages about the shop quote its code, and runs their `console` blocks."""

import argparse
import os
import re
import shlex
import shutil
import sqlite3
import subprocess
import sys
import tempfile
import textwrap
from contextlib import closing
from pathlib import Path

from deployment import free_base_port, until
from messages import Message
from shop import HERE as SHOP

PAGES = [SHOP / "README.md", *sorted(SHOP.parents[1].glob("patterns/*.md"))]


def blocks(page: Path, languages: str) -> list[str]:
    return re.findall(rf"(?ms)^```(?:{languages})\n(.*?)^```", page.read_text())


def check_quotations(page: Path) -> None:
    source = "".join(it.read_text() for it in [*SHOP.glob("*.py"), SHOP / "shop.toml"])
    for block in blocks(page, "python|toml"):
        indented = (textwrap.indent(block, "    " * depth) for depth in range(4))
        assert any(it in source for it in indented), f"{page} misquotes:\n{block}"


def check_command(command: str, expected: str) -> None:
    pattern = ".*".join(map(re.escape, expected.split("…")))

    def matches() -> bool:
        output = subprocess.check_output(shlex.split(command), text=True, timeout=90)
        print(f"$ {command}\n{output}", end="", flush=True)
        return re.fullmatch(pattern, output, re.DOTALL) is not None

    # The read model lags, so only its queries may be repeated.
    if "customer.py status" in command:
        until(f"{command} prints {expected}", matches, interval=2)
    else:
        assert matches(), f"expected {expected}"


def check_invalid_requests() -> None:
    """No request may stop a service, or pass for an event."""
    check_command(
        "python3 customer.py place unpaid bob 1 tea --card offline", "placed\n"
    )
    place = {"customer": "bob", "item": "tea", "count": 1}
    values = [
        "not JSON",
        "[" * 999,
        Message("PaymentTaken", "unpaid").encode(),
        Message("OrderPaid", "unpaid").encode(),
        Message("PlaceOrder", "\ud800", place).encode(),
        Message("PlaceOrder", "x" * 600_000, place).encode(),
    ]
    produce = ["tidelog", "produce", "shop.requests", "--key=unpaid"]
    subprocess.run(produce, input="\n".join(values), text=True, check=True)
    check_command("python3 customer.py status unpaid", "cancelled: TimedOut\n")


def check_rebuild_repairs() -> None:
    """A rebuild must replace rows that a faulty projection has written."""
    with closing(sqlite3.connect("shop-data/read_model.db")) as db, db:
        db.execute("UPDATE orders SET status = 'wrong'")
    rebuild = "python3 read_model.py --rebuild shop-data/read_model.db"
    check_command(rebuild, "tea: … cents\n")
    check_command("python3 customer.py status order-17", "paid\n")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--binary", type=Path, required=True)
    binary = parser.parse_args().binary.resolve()
    with tempfile.TemporaryDirectory() as directory:
        os.chdir(directory)
        for path in [*SHOP.glob("*.py"), SHOP / "shop.toml"]:
            shutil.copy(path, directory)
        Path("tidelog").symlink_to(binary)
        port = free_base_port()
        os.environ["PATH"] = f"{directory}:{os.environ['PATH']}"
        os.environ["TIDELOG_BOOTSTRAP"] = f"127.0.0.1:{port}"
        start = [sys.executable, "shop.py", f"--base-port={port}"]
        with subprocess.Popen(start, stdout=subprocess.PIPE, text=True) as shop:
            try:
                assert shop.stdout and shop.stdout.readline().startswith("started")
                for page in PAGES:
                    check_quotations(page)
                    session = "".join(blocks(page, "console"))
                    for step in re.split(r"(?m)^\$ ", session)[1:]:
                        check_command(*step.split("\n", 1))
                check_invalid_requests()
                check_rebuild_repairs()
            finally:
                shop.terminate()
        assert shop.returncode == 0
    print(f"{len(PAGES) + 2} passed, 0 failed")


if __name__ == "__main__":
    main()
