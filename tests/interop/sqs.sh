# Sourced by `run`: AWS's SDKs, Celery and moto's tests over SQS and SNS. The parts have brokers of their own.

SQS_PYTHON=$BUILT/sqs/venv/bin/python3

# The old botocore speaks the Query protocol to SQS.
install_sqs() {
  python3 -m venv "$BUILT/sqs/venv" &&
    "$SQS_PYTHON" -m pip install -q --disable-pip-version-check -r "$HERE/sqs/requirements.txt" &&
    "$SQS_PYTHON" -m pip install -q --disable-pip-version-check --no-deps --upgrade --target "$BUILT/sqs/query" \
      boto3==1.28.80 botocore==1.31.80 &&
    cp "$HERE"/sqs/js/* "$BUILT/sqs/" &&
    (cd "$BUILT/sqs" && npm ci --no-audit --no-fund --ignore-scripts)
}

install_sqs-java() { (cd "$HERE/sqs/java" && mvn -q -B "-Dinterop.build=$BUILT/sqs/java" package); }

# The tests are in the source package. Before changing its version, read which addresses they connect to.
install_sqs-suites() {
  "$SQS_PYTHON" -m pip install -q --disable-pip-version-check -r "$HERE/sqs/requirements-moto.txt" &&
    "$SQS_PYTHON" -m pip download -q --disable-pip-version-check --no-deps --no-binary moto -d "$BUILT/sqs" moto==5.2.5 &&
    tar -xf "$BUILT/sqs/moto-5.2.5.tar.gz" -C "$BUILT/sqs" moto-5.2.5/tests/{__init__.py,test_sqs,test_sns}
}

# sqs_scenarios NAMES...: see sqs/scenarios.py.
sqs_scenarios() {
  SQS_BASE_PORT=$((FIRST_PORT + 40)) PYTHONPATH=$SHARED_PYTHON:$HERE/amqp \
    program sqs "$SQS_PYTHON" "$HERE/sqs/scenarios.py" "$TIDELOG_BIN" "$BUILT/sqs" "$@"
}
