# Sourced by `run`: the example of docs/guides/one-log.md, on brokers of its own.

install_example() {
  python3 -m venv "$BUILT/example" &&
    "$BUILT/example/bin/pip" install -q --disable-pip-version-check -r "$REPO/docs/examples/requirements.txt"
}

example_checks() {
  PYTHONPATH=$SHARED_PYTHON program example "$BUILT/example/bin/python3" "$HERE/example/run.py" "$TIDELOG_BIN" "$REPO/docs"
}
