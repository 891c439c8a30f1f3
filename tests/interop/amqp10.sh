# Sourced by `run`: third-party clients of AMQP 1.0 and STOMP. The parts have brokers of their own.

AMQP10_PYTHON=$BUILT/amqp10/venv/bin/python3

install_amqp10() {
  python3 -m venv "$BUILT/amqp10/venv" &&
    "$AMQP10_PYTHON" -m pip install -q --disable-pip-version-check -r "$HERE/amqp10/requirements.txt" &&
    (cd "$HERE/amqp10/java" && mvn -q -B "-Dinterop.build=$BUILT/amqp10/java" package)
}

# RabbitMQ's Python client compiles Qpid Proton.
install_amqp10-full() {
  { command -v chromium || { apt-get update -qq && apt-get install -y -qq --no-install-recommends chromium; }; } &&
    "$AMQP10_PYTHON" -m pip install -q --disable-pip-version-check rabbitmq-amqp-python-client==1.0.1 &&
    cp "$HERE"/amqp10/js/* "$BUILT/amqp10/" &&
    (cd "$BUILT/amqp10" && npm ci --no-audit --no-fund --ignore-scripts)
}

# amqp10_clients NAMES...: see amqp10/run.py.
amqp10_clients() {
  PYTHONPATH=$SHARED_PYTHON:$HERE/amqp program "amqp10-$1" "$AMQP10_PYTHON" "$HERE/amqp10/run.py" "$TIDELOG_BIN" "$BUILT/amqp10" "$@"
}
