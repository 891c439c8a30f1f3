"""The workflow for GitHub Actions runs what .ci/run runs."""

import re
import subprocess
import unittest
from pathlib import Path

CHECKOUT = Path(__file__).resolve().parents[2]


class Workflow(unittest.TestCase):
    def test_each_part_is_in_one_job(self):
        workflow = (CHECKOUT / ".github/workflows/ci.yml").read_text()
        jobs = re.search(r"^ +parts:\n((?: +- .*\n)+)", workflow, re.MULTILINE)[1]
        parts = subprocess.check_output([CHECKOUT / ".ci/run", "--list"], text=True)
        self.assertCountEqual(jobs.replace("- ", "").split(), parts.split())
