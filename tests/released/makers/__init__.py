"""Writes the stored formats that `metadata.version` 7 added, with one module for each feature."""
