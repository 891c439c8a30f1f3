#!/usr/bin/env python3
"""Lets three users with changing permissions work on the same names through all protocols."""

import argparse
import importlib
import random
import sys
from pathlib import Path


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--binary", type=Path, default=Path("target/debug/tidelog"))
    parser.add_argument("--seeds", default="", help="for example 1-4,17")
    parser.add_argument("--new", type=int, default=0, help="number of random seeds")
    parser.add_argument("--scenarios", action="store_true", help="run the fixed cases")
    parser.add_argument(
        "--crashes", action="store_true", help="run the case that kills brokers"
    )
    parser.add_argument("--jobs", type=int, default=5, help="cases that run at once")
    parser.add_argument(
        "--install", action="store_true", help="only install the clients"
    )
    options = parser.parse_args()
    sys.path[0], sys.dont_write_bytecode = (
        str(Path(__file__).resolve().parents[2]),
        True,
    )
    installation = importlib.import_module("differential.framework.installation")
    if options.install:
        installation.install("teams")
        return 0
    installation.enter("teams")
    seeds = installation.seeds_in(options.seeds)
    seeds += random.sample(range(10**9), options.new)
    return int(
        importlib.import_module("differential.teams.runner").main(options, seeds)
    )


if __name__ == "__main__":
    sys.exit(main())
