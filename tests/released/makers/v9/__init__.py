"""Writes the stored formats that `metadata.version` 9 added, in clusters of their own."""

import sys
import tempfile
from pathlib import Path

from ..broker import Settings
from ..v8 import Added
from ..v8.recovery import configure
from . import hold, leases, repairs, sites

DIRECTORIES = {
    name: name for maker in [leases, sites, hold, repairs] for name in maker.DIRECTORIES
}
# They follow those of version 8. The last one is for a broker that joins and leaves.
PEER_PORTS = [32_104, 32_105, 32_106, 32_107]


def write(binary: Path, archive: Path, settings: Settings) -> Added:
    with tempfile.TemporaryDirectory(prefix="tidelog-released-") as name:
        room = Path(name)
        try:
            values = leases.write(binary, room, archive, settings)
            active, standby = sites.write(binary, room, archive, settings)
            *seeds, joining = configure(binary, room, settings, PEER_PORTS)
            values |= hold.write(seeds, room, archive)
            repairs.write(seeds, joining, room, archive)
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
