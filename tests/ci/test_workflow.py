"""The workflows for GitHub Actions run what .ci/run and .ci/full run."""

import json
import re
import subprocess
import unittest
from pathlib import Path

CHECKOUT = Path(__file__).resolve().parents[2]
# For each outside action, a major version that runs on Node 24. GitHub's runners are dropping Node 20.
NODE_24 = {
    "actions/checkout": 7,
    "actions/download-artifact": 8,
    "actions/setup-go": 7,
    "actions/setup-java": 6,
    "actions/setup-node": 7,
    "actions/setup-python": 7,
    "actions/upload-artifact": 7,
    "mamba-org/setup-micromamba": 3,
}


class Workflow(unittest.TestCase):
    def test_each_part_is_in_one_job(self):
        workflow = (CHECKOUT / ".github/workflows/ci.yml").read_text()
        jobs = re.search(r"^ +parts:\n((?: +- .*\n)+)", workflow, re.MULTILINE)[1]
        parts = subprocess.check_output([CHECKOUT / ".ci/run", "--list"], text=True)
        self.assertCountEqual(jobs.replace("- ", "").split(), parts.split())

    def test_the_scheduled_matrix_has_every_part_of_full(self) -> None:
        workflow = (CHECKOUT / ".github/workflows/full.yml").read_text()
        (command,) = re.findall(r'run: (.*) >> "\$GITHUB_OUTPUT"', workflow)
        output = subprocess.check_output(command, shell=True, cwd=CHECKOUT, text=True)
        parts = subprocess.check_output([CHECKOUT / ".ci/full", "--list"], text=True)
        self.assertEqual(json.loads(output.removeprefix("parts=")), parts.split())

    def test_the_outside_actions_run_on_node_24(self) -> None:
        for path in CHECKOUT.glob(".github/**/*.yml"):
            for name, major in re.findall(r"uses: (\S+)@v(\d+)", path.read_text()):
                self.assertGreaterEqual(int(major), NODE_24[name], f"{path}: {name}")
