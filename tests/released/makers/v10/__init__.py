"""Writes the stored formats that `metadata.version` 10 added, in clusters of their own."""

import sys
import tempfile
from pathlib import Path

from ..broker import Settings
from ..v8 import Added
from ..v8.recovery import configure
from ..v9 import leases
from . import homes, sites

DIRECTORIES = {
    name: name for maker in [leases, sites, homes] for name in maker.DIRECTORIES
}
# They follow those of version 9.
PEER_PORTS = [32_108, 32_109, 32_110]


def write(binary: Path, archive: Path, settings: Settings) -> Added:
    with tempfile.TemporaryDirectory(prefix="tidelog-released-") as name:
        room = Path(name)
        try:
            values = leases.write(binary, room, archive, settings)
            active, standby = sites.write(binary, room, archive, settings)
            homes.write(configure(binary, room, settings, PEER_PORTS), archive)
        except BaseException:
            for log in room.glob("*/broker.log"):
                print(f"{log}:\n{log.read_text()[-2000:]}", file=sys.stderr)
            raise
    descriptions = {
        "active_descriptions": active.descriptions,
        "standby_descriptions": standby.descriptions,
    }
    values["recovery.peer_ports"] = PEER_PORTS
    return Added(active.values | values, descriptions)
