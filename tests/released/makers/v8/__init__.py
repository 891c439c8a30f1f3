"""Writes the stored formats that `metadata.version` 8 added, in clusters of their own."""

import sys
import tempfile
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from ..broker import Settings
from . import recovery, sites

DIRECTORIES = {name: name for name in sites.DIRECTORIES + recovery.DIRECTORIES}


@dataclass
class Added:
    """The additions to the manifest."""

    values: dict[str, Any]
    descriptions: dict[str, list[dict[str, Any]]]


def write(binary: Path, archive: Path, settings: Settings) -> Added:
    with tempfile.TemporaryDirectory(prefix="tidelog-released-") as name:
        room = Path(name)
        try:
            active, standby = sites.write(binary, room, archive, settings)
            recovered = recovery.write(binary, room, archive, settings)
        except BaseException:
            for log in room.glob("*/broker.log"):
                print(f"{log}:\n{log.read_text()[-2000:]}", file=sys.stderr)
            raise
    descriptions = {
        "active_descriptions": active.descriptions,
        "standby_descriptions": standby.descriptions,
    }
    return Added(active.values | recovered, descriptions)
