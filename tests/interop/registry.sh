# Sourced by `run`: third-party serializers against the schema registry. The parts have brokers of their own.

REGISTRY_PORT=$((FIRST_PORT + 710))

install_registry() {
  "$BUILT/venv/bin/pip" install -q --disable-pip-version-check -r "$HERE/registry/requirements.txt" &&
    mkdir -p "$BUILT/registry" &&
    "$PYTHON" -m grpc_tools.protoc -I "$HERE/registry/schemas" --python_out "$BUILT/registry" \
      --descriptor_set_out "$BUILT/registry/order.pb" customer.proto order.proto
}

install_registry-go() { (cd "$HERE/registry/go" && go build -o "$BUILT/go-serializers" .); }

install_registry-js() {
  mkdir -p "$BUILT/registry-js" && cp "$HERE"/registry/js/* "$BUILT/registry-js/" &&
    (cd "$BUILT/registry-js" && npm ci --no-audit --no-fund --ignore-scripts)
}

# with_registry OPTIONS SCRIPT ARGUMENTS...: runs a script of registry/ against a new `tidelog dev OPTIONS`.
with_registry() {
  local options=$1 script=$2 log=$WORK/registry-dev.log pid
  shift 2
  rm -rf "$WORK/registry-data" "$log"
  "$TIDELOG_BIN" dev $options --enable registry --base-port "$REGISTRY_PORT" --data "$WORK/registry-data" > "$log" 2>&1 < /dev/null &
  pid=$!
  # So that an interrupted lane stops it too.
  echo "$pid" >> "$WORK/restarted.pids"
  if await 60 "the cluster to say ready" grep -q '^ready: bootstrap' "$log"; then
    PYTHONPATH=$BUILT/registry program "registry-$script" "$PYTHON" "$HERE/registry/$script.py" "$@"
  else
    fail "start a cluster with the registry"
    tail -n 15 "$log" | sed 's/^/    /'
  fi
  kill "$pid"
  wait "$pid"
  sed -i "/^$pid\$/d" "$WORK/restarted.pids"
}

# registry_exchange [BUILT]: see registry/exchange.py.
registry_exchange() {
  local servers
  servers=$(seq -s , -f '127.0.0.1:%.0f' "$REGISTRY_PORT" $((REGISTRY_PORT + 2)))
  with_registry "--brokers 3" exchange "$TIDELOG_BIN" "$servers" "$WORK/registry-data" "$@"
}

registry_login() {
  with_registry "--brokers 1 --secure" login "http://127.0.0.1:$((REGISTRY_PORT + 200))" "$WORK/registry-data/clients"
}
