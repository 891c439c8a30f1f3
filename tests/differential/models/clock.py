"""A wall clock for Tidelog that stands still until the test moves it."""

import time
from datetime import UTC, datetime, timedelta
from pathlib import Path

SECOND_MS = 1000
MINUTE_MS = 60 * SECOND_MS
HOUR_MS = 60 * MINUTE_MS
DAY_MS = 24 * HOUR_MS


def to_datetime(time_ms: int) -> datetime:
    return datetime.fromtimestamp(0, UTC) + timedelta(milliseconds=time_ms)


class Clock:
    """Controls CLOCK_REALTIME through libfaketime. The monotonic clock keeps running."""

    def __init__(self, file: Path) -> None:
        self.file = file
        # Service Bus's SDK compares the end of a lock with the real time, which must never catch up.
        self.set(int(time.time()) * SECOND_MS + 30 * DAY_MS)

    def set(self, now_ms: int) -> None:
        self.now_ms = now_ms
        # libfaketime parses the fraction as a float. Half a millisecond keeps it from rounding down.
        now = to_datetime(now_ms) + timedelta(microseconds=500)
        new = self.file.with_suffix(".new")
        new.write_text(now.strftime("%Y-%m-%d %H:%M:%S.%f\n"))
        new.replace(self.file)

    def environment(self) -> dict[str, str]:
        """The variables that make a process read this clock on every call."""
        libraries = sorted(Path("/usr").glob("lib*/**/faketime/libfaketimeMT.so.1"))
        if not libraries:
            raise FileNotFoundError(
                "install libfaketime (Debian: apt install libfaketime)"
            )
        return {
            "LD_PRELOAD": str(libraries[0]),
            "FAKETIME_TIMESTAMP_FILE": str(self.file),
            "FAKETIME_NO_CACHE": "1",
            "FAKETIME_DONT_FAKE_MONOTONIC": "1",
            "NO_FAKE_STAT": "1",
            # Queues would otherwise take a step for a correction, and move their deadlines with it.
            "TEST_TIDELOG_STEPPED_CLOCK": "1",
            "TZ": "UTC",
        }
