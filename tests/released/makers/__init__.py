"""Writes the stored formats that `metadata.version` 7 added, with one module for each feature."""

import sys
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[2]))
