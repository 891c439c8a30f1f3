"""The state of Pub/Sub and SQS, from a broker whose clock was always a century ahead.

A queue stores its clock, and a broker with the real one moves the leases back. Those in `data` have
therefore ended soon after they were written. These last until a later build opens the directory.
"""

import signal
from pathlib import Path
from typing import Any

from .. import pubsub, sqs
from ..broker import Broker, Settings
from ..features import clock_ahead
from ..receiver import Receiver
from ..v8.sites import listen

DIRECTORIES = ["ahead"]


def write(
    binary: Path, room: Path, archive: Path, settings: Settings
) -> dict[str, Any]:
    """Returns the values for the manifest, which replace those of `data`."""
    broker, receiver = Broker(binary, room / "ahead", settings), Receiver()
    broker.add_settings({"webhook.targets": receiver.address})
    context = listen(broker)
    with broker.running(signal.SIGTERM, clock_ahead()):
        pubsub.write_expiring(context)
        sqs.write_expiring(context, receiver)
    with broker.running(signal.SIGKILL, clock_ahead()):
        pubsub.write_journal(context, receiver)
        sqs.write_journal(context)
    broker.data.rename(archive / "ahead")
    return context.values
