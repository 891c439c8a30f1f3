# Sourced by `run`: third-party AMQP clients, and their own test suites. The parts have brokers of their own.

AMQP_PYTHON=$BUILT/amqp/venv/bin/python3

install_amqp() {
  python3 -m venv "$BUILT/amqp/venv" &&
    "$AMQP_PYTHON" -m pip install -q --disable-pip-version-check -r "$HERE/amqp/requirements.txt" &&
    cp "$HERE"/amqp/js/* "$BUILT/amqp/" &&
    (cd "$BUILT/amqp" && npm ci --no-audit --no-fund --ignore-scripts)
}

install_amqp-spring() { (cd "$HERE/amqp/java" && mvn -q -B "-Dinterop.build=$BUILT/amqp/java" package); }

# The suites are in the source packages. suites.py was written for these versions: before changing one, read which
# addresses its tests connect to.
install_amqp-suites() {
  local sources=$BUILT/amqp/sources archive module
  rm -rf "$sources" &&
    "$AMQP_PYTHON" -m pip download -q --disable-pip-version-check --no-deps --no-binary kombu,amqpstorm -d "$sources" \
      kombu==5.7.0 amqpstorm==3.1.4 &&
    for archive in "$sources"/*.tar.gz; do tar -xf "$archive" -C "$sources"; done &&
    module=$(cd "$sources" && go mod download -json github.com/rabbitmq/amqp091-go@v1.17.0 | sed -n 's/.*"Dir": "\(.*\)".*/\1/p') &&
    cp -r --no-preserve=mode "$module" "$sources/amqp091-go" &&
    (cd "$sources/amqp091-go" && go test -c -vet=off -tags integration -o /dev/null)
}

# amqp_script SCRIPT NAMES...: see amqp/SCRIPT.py.
amqp_script() {
  local script=$1
  shift
  PYTHONPATH=$SHARED_PYTHON program "amqp-$script" "$AMQP_PYTHON" "$HERE/amqp/$script.py" "$TIDELOG_BIN" "$BUILT/amqp" "$@"
}
