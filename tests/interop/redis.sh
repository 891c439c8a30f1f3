# Sourced by `run`: third-party Redis clients, redis-py's tests, and redis-cli. The parts have brokers of their own.

REDIS_PYTHON=$BUILT/redis/venv/bin/python3

install_redis() {
  python3 -m venv "$BUILT/redis/venv" &&
    "$REDIS_PYTHON" -m pip install -q --disable-pip-version-check -r "$HERE/redis/requirements.txt" &&
    cp "$HERE"/redis/js/* "$BUILT/redis/" &&
    (cd "$BUILT/redis" && npm ci --no-audit --no-fund --ignore-scripts)
}

# The suite is in the source package. Before changing its version, read which addresses its tests connect to.
install_redis-suite() {
  local sources=$BUILT/redis/sources
  if command -v micromamba && [ ! -x "$BUILT/redis/server/bin/redis-server" ]; then
    micromamba create -q -y -p "$BUILT/redis/server" -c conda-forge redis-server=7.2.11 || return
  fi
  rm -rf "$sources" &&
    "$REDIS_PYTHON" -m pip install -q --disable-pip-version-check -r "$HERE/redis/requirements-suite.txt" &&
    "$REDIS_PYTHON" -m pip download -q --disable-pip-version-check --no-deps --no-binary redis -d "$sources" \
      -r "$HERE/redis/requirements.txt" &&
    tar -xf "$sources"/*.tar.gz -C "$sources" --strip-components 1
}

# redis_script SCRIPT: see redis/SCRIPT.py. Without micromamba, `command_line` needs redis-cli on the PATH.
redis_script() {
  PATH=$BUILT/redis/server/bin:$PATH PYTHONPATH=$SHARED_PYTHON \
    program "redis-$1" "$REDIS_PYTHON" "$HERE/redis/$1.py" "$TIDELOG_BIN" "$BUILT/redis"
}
