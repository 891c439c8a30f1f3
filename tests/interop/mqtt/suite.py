"""Runs the class `Test` of Paho's tests/test_mqttv5.py against three brokers.

Usage: suite.py TIDELOG BUILT
"""

import contextlib
import importlib
import sys
import unittest
from unittest import mock

import paho.mqtt.client
from report import check, expect, failures
from temporary import cluster

EXCLUDED = {
    "test_connect_fail": "connects to port 1, and not to the broker",
    "test_subscribe_failure": "needs a forbidden topic, and expects 0x80 instead of 0x87",
}


class DeferredLoopClient(paho.mqtt.client.Client):
    """Starts its network thread only once it has been told to connect.

    The suite starts the thread before it connects. The thread then sleeps for half of
    the suite's timeout, drops the new connection, and connects again.
    """

    is_deferred = False

    def loop_start(self):
        self.is_deferred = self.socket() is None
        return None if self.is_deferred else super().loop_start()

    def connect(self, *args, **kwargs):
        with self.starting_afterwards():
            return super().connect(*args, **kwargs)

    def connect_async(self, *args, **kwargs):
        with self.starting_afterwards():
            return super().connect_async(*args, **kwargs)

    @contextlib.contextmanager
    def starting_afterwards(self):
        # `connect` calls `connect_async`, which must not start the thread then.
        was_deferred, self.is_deferred = self.is_deferred, False
        yield
        if was_deferred:
            super().loop_start()


def main(binary: str, built: str) -> None:
    sys.path.append(f"{built}/sources/tests")
    paho.mqtt.client.Client = DeferredLoopClient
    tests = importlib.import_module("test_mqttv5").Test
    # The suite would start Paho's own broker, which is not in the package.
    sys.modules["mqtt"] = sys.modules["mqtt.brokers"] = mock.Mock()
    tests._start_broker = mock.Mock()
    with cluster(binary, "mqtt") as brokers:
        tests._test_broker_port = brokers[0].port("mqtt")
        with contextlib.redirect_stdout(sys.stderr):
            tests.setUpClass()
        for name in unittest.TestLoader().getTestCaseNames(tests):
            if name in EXCLUDED:
                print(f"skip Paho's {name}: {EXCLUDED[name]}")
                continue
            with check(f"Paho's {name}"), contextlib.redirect_stdout(sys.stderr):
                result = tests(name).run()
                expect(result.errors + result.failures + result.skipped, [])
    sys.exit(bool(failures))


if __name__ == "__main__":
    main(*sys.argv[1:])
