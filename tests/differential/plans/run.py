#!/usr/bin/env python3
"""Builds a random state, previews a change or asks for an explanation, and compares it with what clients observe.

A seed chooses the case, the state, the user, what happens between the preview and its confirmation, and whether a
broker is down. The test reads pages as a user does, so it also runs against older releases.
"""

import argparse
import importlib
import sys
from pathlib import Path


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--binary", type=Path, default=Path("target/debug/tidelog"))
    parser.add_argument("--seeds", default="1-18", help="for example 1-4,17")
    parser.add_argument("--jobs", type=int, default=4, help="seeds that run at once")
    options = parser.parse_args()
    sys.path[0] = str(Path(__file__).resolve().parents[2])
    sys.dont_write_bytecode = True
    installation = importlib.import_module("differential.framework.installation")
    # The test needs no other clients than those of the teams.
    installation.enter("teams")
    seeds = installation.seeds_in(options.seeds)
    runner = importlib.import_module("differential.plans.runner")
    return int(runner.main(options.binary.resolve(), seeds, options.jobs))


if __name__ == "__main__":
    sys.exit(main())
