# Sourced by `run`: consumer groups after a forced recovery. The part has a cluster of its own.

recovery_checks() {
  TIDELOG_BIN=$TIDELOG_BIN LINK_WORK=$WORK/recovery LINK_PORT=$((FIRST_PORT + 900)) PYTHONPATH=$HERE/link \
    program recovery "$PYTHON" "$HERE/recovery/run.py"
}
