"""Two clusters of one broker each.

`active` has a journal volume and the messaging features, and was restored and released. `standby`
copies everything of it.
"""

import shutil
import signal
from pathlib import Path

from ..broker import Broker, Settings
from ..context import CHECKPOINT, JOURNAL, Context
from ..v8 import streams
from ..v8.sites import listen
from ..v8.tiering import store_settings
from . import configs, hold, mqtt, queues, standby, timers

DIRECTORIES = [
    "active",
    "active-journal",
    "active-store",
    "backup",
    "standby",
    "saving",
]


def write(
    binary: Path, room: Path, archive: Path, settings: Settings
) -> tuple[Context, Context]:
    """Returns the contexts of `active` and `standby`."""
    volume, store = room / "journal", store_settings(archive / "active-store")
    own = store | timers.SETTINGS | {"journal.dir": str(volume), "broker.rack": "east"}
    active = Broker(binary, room / "active", settings | own)
    mirror = Broker(binary, room / "standby", settings)
    mirror.add_settings({"link.source.c0.bootstrap.servers": active.bootstrap})
    context, mirrored = listen(active), listen(mirror)

    with active.running(signal.SIGTERM, mqtt.EARLIER_ROUTES):
        mqtt.write_earlier(context)
    hold.restore(active)
    with active.running(signal.SIGTERM):
        hold.finished_report(active)
        active.tidelog("cluster release")

    for stage, end in [(CHECKPOINT, signal.SIGTERM), (JOURNAL, signal.SIGKILL)]:
        with mirror.running(end), active.running(end):
            for maker in [configs, mqtt, queues, streams]:
                maker.write(context, stage)
            timers.write(context, stage, active.data)
            standby.write(mirrored, stage)
            if stage == JOURNAL:
                active.tidelog(f"cluster backup {archive / 'backup'}")
                queues.describe(context)
                standby.describe(mirrored)
    shutil.copytree(mirror.data, archive / "standby")
    shutil.copytree(active.data, archive / "active")
    shutil.copytree(volume, archive / "active-journal")
    with active.running(signal.SIGKILL):
        standby.save_topic(active.tidelog, mirror)
    mirror.data.rename(archive / "saving")
    return context, mirrored
