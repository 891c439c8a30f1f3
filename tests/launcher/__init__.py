"""Starts the brokers of the Python tests, and waits for conditions.

A suite imports this package, like `ports`, with the directory `tests` on its import path. The package uses only the
standard library, because the suites have virtual environments of their own.
"""
