"""Compares what the console and the commands predict with what clients then observe. See run.py."""
