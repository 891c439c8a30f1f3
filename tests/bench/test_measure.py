"""Tests of the benchmarks' calculations. No broker runs."""

import argparse
import os
import signal
import sys
import tempfile
import unittest
from pathlib import Path

import chart
from measure import (
    builds,
    catalog,
    headline,
    processes,
    report,
    space,
    sustained,
    tail_reads,
    volume,
)


class Variants(unittest.TestCase):
    def test_capitals_are_environment_variables_and_other_keys_are_settings(self):
        variant = builds.parse(f"new={sys.executable},FAST=1,journal.direct.io=false")
        options = argparse.Namespace(
            work=Path("work"), base_port=1, tidelog_set=["a=b"], broker_settings={}
        )
        command = builds.system(variant)(options).command(1)
        self.assertEqual(command[:3], ["env", "FAST=1", sys.executable])
        self.assertEqual(command[-3:], ["a=b", "--set", "journal.direct.io=false"])
        self.assertEqual(options.tidelog_set, ["a=b"])

    def test_malformed_variants_are_rejected(self):
        program = sys.executable
        for text in ("a", "a=", f"..={program}", f"a={program},b", "a=/missing"):
            with self.subTest(text), self.assertRaises(argparse.ArgumentTypeError):
                builds.parse(text)


class Cases(unittest.TestCase):
    def test_only_sustained_loads_add_the_disks_limit(self):
        self.assertEqual(catalog.expand(["sustained"]), ["sustained", "disk_rate"])
        self.assertEqual(catalog.expand(["latency"]), ["latency"])

    def test_the_headline_consists_of_known_cases_and_figures(self):
        self.assertLessEqual(set(catalog.expand(["headline"])), set(catalog.LOADS))
        keys = {row.key for row in catalog.ROWS}
        self.assertLessEqual({row.key for row in headline.ROWS}, keys)

    def test_retention_leaves_half_of_the_space_unused(self):
        for topic in (sustained.LARGE, sustained.SMALL, sustained.ONE_REPLICA):
            self.assertLess(topic.most_bytes(), space.DISK_LIMIT_BYTES / 2)

    def test_the_producers_cpu_time_is_not_charged_to_consumers(self):
        with_consumers = 10 + 0.5 * tail_reads.GROUPS
        self.assertEqual(tail_reads.added_cpu_per_gb(10, with_consumers), 0.5)

    def test_a_thread_that_ends_does_not_lower_the_context_switches(self):
        self.assertEqual(processes.switches_between({1: 5, 2: 90}, {1: 8, 3: 4}), 7)
        self.assertIn(os.getpid(), processes.context_switches([os.getpid()]))


class Volumes(unittest.TestCase):
    def test_counters_are_read_from_the_kernels_statistics(self):
        before = volume.Counters.parse("1 0 8 0 2 0 16 0 0 0 0 0 0 0 0 3 0")
        after = volume.Counters.parse("5 9 24 9 12 9 96 9 9 9 9 9 9 9 9 7 9")
        expected = volume.Counters(
            operations=14, read_bytes=8192, written_bytes=40960, flushes=4
        )
        self.assertEqual(after - before, expected)

    def test_a_signal_is_deferred_until_the_cleanup_has_ended(self):
        previous = signal.signal(signal.SIGINT, signal.default_int_handler)
        self.addCleanup(signal.signal, signal.SIGINT, previous)
        steps = []
        with self.assertRaises(KeyboardInterrupt), volume.uninterrupted():
            signal.raise_signal(signal.SIGINT)
            steps.append("unmounted")
        self.assertEqual(steps, ["unmounted"])


class Reports(unittest.TestCase):
    def setUp(self):
        directory = self.enterContext(tempfile.TemporaryDirectory())
        self.samples = report.Samples(Path(directory, "samples.json"), {})

    def test_all_systems_are_compared_with_one_limit_of_the_disk(self):
        for name, limit in (("a", 100), ("b", 200), ("c", 900)):
            values = {"disk_rate.1": 10, "disk_rate.8": limit}
            self.samples.add(name, values | {"sustained.disk_written": 100})
        sustained.add_disk_shares(self.samples, "abc")
        for name in "abc":
            self.assertEqual(self.samples.of(name, "sustained.disk_percent"), [50])

    def test_every_system_is_divided_by_the_reference(self):
        for name, rate in (("a", 3), ("b", 5), ("c", 2)):
            self.samples.add(name, {"rate": rate})
        rows = [report.Row("rate", "rate"), report.Row("absent", "absent")]
        systems = [(name, name) for name in "abc"]
        table = report.table_against("c", rows, self.samples, systems)
        self.assertEqual(
            table.splitlines()[2:], ["| rate | 3.0 | 5.0 | 2.0 | 1.50 | 2.50 |"]
        )

    def test_the_chart_has_a_bar_for_each_reference(self):
        for name, rate in (("tidelog", 3), ("kafka-fsync", 1), ("kafka", 2)):
            self.samples.add(name, {"sustained.records": rate})
        (bars,) = chart.ratios_of({"samples": self.samples.found}).values()
        self.assertEqual(list(bars.values()), [1.5, 3])
