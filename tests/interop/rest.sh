# Sourced by `run`: third-party clients of the REST API, receivers of webhooks, and the check of the OpenAPI description.
# The part has brokers of its own.

REST_PYTHON=$BUILT/rest/venv/bin/python3

install_rest() {
  python3 -m venv "$BUILT/rest/venv" &&
    "$REST_PYTHON" -m pip install -q --disable-pip-version-check -r "$HERE/rest/requirements.txt" &&
    cp "$HERE"/rest/js/* "$BUILT/rest/" &&
    (cd "$BUILT/rest" && npm ci --no-audit --no-fund --ignore-scripts)
}

rest_checks() {
  no_proxy=127.0.0.1 NO_PROXY=127.0.0.1 PYTHONPATH=$SHARED_PYTHON:$HERE/amqp \
    program rest "$REST_PYTHON" "$HERE/rest/scenarios.py" "$TIDELOG_BIN" "$BUILT/rest"
  PYTHONPATH=$SHARED_PYTHON:$HERE/amqp program openapi "$REST_PYTHON" "$HERE/rest/openapi.py" "$TIDELOG_BIN"
}
