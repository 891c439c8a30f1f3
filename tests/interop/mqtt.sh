# Sourced by `run`: third-party MQTT clients, and Paho's test suite. The parts have brokers of their own.

MQTT_PYTHON=$BUILT/mqtt/venv/bin/python3

install_mqtt() {
  { command -v mosquitto_sub || { apt-get update -qq && apt-get install -y -qq --no-install-recommends mosquitto-clients; }; } &&
    python3 -m venv "$BUILT/mqtt/venv" &&
    "$MQTT_PYTHON" -m pip install -q --disable-pip-version-check -r "$HERE/mqtt/requirements.txt" &&
    cp "$HERE"/mqtt/js/* "$BUILT/mqtt/" &&
    (cd "$BUILT/mqtt" && npm ci --no-audit --no-fund --ignore-scripts)
}

# The suite is in the source package. Before changing its version, read which addresses its tests connect to.
install_mqtt-suite() {
  local sources=$BUILT/mqtt/sources
  rm -rf "$sources" &&
    "$MQTT_PYTHON" -m pip download -q --disable-pip-version-check --no-deps --no-binary paho-mqtt -d "$sources" \
      -r "$HERE/mqtt/requirements.txt" &&
    tar -xf "$sources"/*.tar.gz -C "$sources" --strip-components 1
}

# mqtt_script SCRIPT: see mqtt/SCRIPT.py.
mqtt_script() {
  PYTHONPATH=$SHARED_PYTHON program "mqtt-$1" "$MQTT_PYTHON" "$HERE/mqtt/$1.py" "$TIDELOG_BIN" "$BUILT/mqtt"
}
