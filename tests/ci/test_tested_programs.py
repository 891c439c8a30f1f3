"""The page of tested programs agrees with the tests."""

import subprocess
import unittest
from pathlib import Path

GENERATOR = Path(__file__).resolve().parents[1] / "interop/programs.py"


class TestedPrograms(unittest.TestCase):
    def test_the_page_is_current(self):
        ended = subprocess.run(
            [GENERATOR, "--check"], capture_output=True, text=True, check=False
        )
        self.assertEqual(ended.returncode, 0, ended.stderr)
