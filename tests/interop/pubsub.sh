# Sourced by `run`: Google's Pub/Sub clients. The parts have brokers of their own.

PUBSUB_PYTHON=$BUILT/pubsub/venv/bin/python3

install_pubsub() {
  python3 -m venv "$BUILT/pubsub/venv" &&
    "$PUBSUB_PYTHON" -m pip install -q --disable-pip-version-check --no-compile -r "$HERE/pubsub/requirements.txt"
}

install_pubsub-full() {
  cp "$HERE"/pubsub/js/* "$BUILT/pubsub/" &&
    (cd "$BUILT/pubsub" && npm ci --no-audit --no-fund --ignore-scripts) &&
    (cd "$HERE/pubsub/go" && go build -o "$BUILT/pubsub/go-client" .)
}

# The tests are in the source package. Before changing its version, read which addresses they connect to.
install_pubsub-suite() {
  "$PUBSUB_PYTHON" -m pip install -q --disable-pip-version-check flaky==3.8.1 psutil==7.2.2 pytest==9.2.0 pytest-xdist==3.9.0 &&
    "$PUBSUB_PYTHON" -m pip download -q --disable-pip-version-check --no-deps --no-binary google-cloud-pubsub \
      -d "$BUILT/pubsub" google-cloud-pubsub==2.44.1 &&
    tar -xf "$BUILT/pubsub/google_cloud_pubsub-2.44.1.tar.gz" -C "$BUILT/pubsub" --strip-components=1 \
      google_cloud_pubsub-2.44.1/tests/system.py &&
    cp "$HERE/pubsub/conftest.py" "$BUILT/pubsub/tests/"
}

# pubsub_scenarios NAMES...: see pubsub/scenarios.py.
pubsub_scenarios() {
  PUBSUB_BASE_PORT=$((FIRST_PORT + 40)) PYTHONPATH=$SHARED_PYTHON:$HERE/amqp \
    program pubsub "$PUBSUB_PYTHON" "$HERE/pubsub/scenarios.py" "$TIDELOG_BIN" "$BUILT/pubsub" "$@"
}
