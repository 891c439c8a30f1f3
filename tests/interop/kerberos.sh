# Sourced by `run`: clients with tickets from MIT's KDC. The part has a realm and a cluster of its own.

install_kerberos() {
  (cd "$HERE/kerberos/sarama" && go build -o "$BUILT/kerberos-sarama" .) || return
  local packages=(krb5-kdc krb5-admin-server krb5-user libsasl2-modules-gssapi-mit python3-gssapi)
  dpkg -s "${packages[@]}" > /dev/null 2>&1 && return
  # The last two variables keep the packages from starting their services.
  apt-get update -qq && DEBIAN_FRONTEND=noninteractive SYSTEMD_OFFLINE=1 RUNLEVEL=1 \
    apt-get install -y -qq --no-install-recommends "${packages[@]}"
}

kerberos_checks() {
  # Only the system's Python has the module `gssapi`.
  program kerberos /usr/bin/python3 -B "$HERE/kerberos/run.py" "$TIDELOG_BIN" "$WORK/kerberos" "$((FIRST_PORT + 900))"
}
