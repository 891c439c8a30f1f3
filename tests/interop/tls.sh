# Sourced by `run`: one broker with a keystore of each format, and clients that show certificates.

TLS_PORT=$((FIRST_PORT + 300))

tls_checks() {
  local format port
  check "openssl and keytool make certificates and keystores" tls_files
  start_tls_broker
  check "a broker with keystores in PEM, PKCS12 and JKS starts" \
    "$TIDELOG_BIN" health --ready --wait 20 --config "$WORK/tls/broker.toml"
  for format in ${INTEROP_STORES:-pem pkcs12 jks}; do
    case $format in pem) port=$TLS_PORT ;; pkcs12) port=$((TLS_PORT + 1)) ;; *) port=$((TLS_PORT + 2)) ;; esac
    check "kcat over TLS, $format" tls_kcat "127.0.0.1:$port" "kcat-$format"
    check "confluent-kafka over TLS, $format" tls_python "127.0.0.1:$port" "python-$format"
    check "Java's clients over TLS, $format" tls_java "127.0.0.1:$port" "java-$format"
  done
  check "each client was known by its certificate" tls_names
  kill "$TLS_PID"
  wait "$TLS_PID" 2> /dev/null || true
}

tls_files() {
  local new=(openssl req -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes) name
  rm -rf "$WORK/tls"
  mkdir -p "$WORK/tls"
  cd "$WORK/tls"
  "${new[@]}" -x509 -days 2 -subj "/CN=CA" -keyout ca.key -out ca.pem
  for name in broker ann; do
    "${new[@]}" -subj "/O=Acme, Inc/CN=$name" -addext "subjectAltName=IP:127.0.0.1" -keyout "$name.key" -out "$name.csr"
    openssl x509 -req -in "$name.csr" -CA ca.pem -CAkey ca.key -CAcreateserial -copy_extensions copy -days 2 -out "$name.crt"
    cat "$name.key" "$name.crt" > "$name.pem"
  done
  openssl pkcs12 -export -in broker.pem -certfile ca.pem -name broker -passout pass:secret -out broker.p12
  # Java's own keys lack what those of OpenSSL have.
  keytool -genkeypair -keyalg EC -groupname secp256r1 -alias broker -dname "CN=broker, O=Acme" \
    -storetype JKS -storepass secret -keypass other-secret -keystore broker.jks
  keytool -certreq -alias broker -storepass secret -keypass other-secret -keystore broker.jks -file jks.csr
  echo "subjectAltName=IP:127.0.0.1" > jks.ext
  openssl x509 -req -in jks.csr -CA ca.pem -CAkey ca.key -CAcreateserial -extfile jks.ext -days 2 -out jks.crt
  keytool -importcert -noprompt -alias ca -file ca.pem -storepass secret -keystore broker.jks
  keytool -importcert -noprompt -alias broker -file jks.crt -storepass secret -keypass other-secret -keystore broker.jks
  keytool -importcert -noprompt -alias ca -file ca.pem -storetype PKCS12 -storepass secret -keystore trust.p12
}

start_tls_broker() {
  local at=127.0.0.1 files=$WORK/tls
  cat > "$files/broker.toml" << TOML
data.dir = "$files/data"
listeners = "PEM://$at:$TLS_PORT,PKCS12://$at:$((TLS_PORT + 1)),JKS://$at:$((TLS_PORT + 2))"
listener.security.protocol.map = "PEM:SSL,PKCS12:SSL,JKS:SSL"
peer.listener = "$at:$((TLS_PORT + 8))"
http.listener = "$at:$((TLS_PORT + 9))"
ssl.client.auth = "required"
ssl.truststore.type = "PKCS12"
ssl.truststore.location = "$files/trust.p12"
ssl.truststore.password = "secret"
listener.name.pem.ssl.keystore.type = "PEM"
listener.name.pem.ssl.keystore.location = "$files/broker.pem"
listener.name.pkcs12.ssl.keystore.type = "PKCS12"
listener.name.pkcs12.ssl.keystore.location = "$files/broker.p12"
listener.name.pkcs12.ssl.keystore.password = "secret"
listener.name.jks.ssl.keystore.location = "$files/broker.jks"
listener.name.jks.ssl.keystore.password = "secret"
listener.name.jks.ssl.key.password = "other-secret"
TOML
  TIDELOG_LOG=info,tidelog_broker=debug "$TIDELOG_BIN" start --config "$files/broker.toml" > "$files/broker.log" 2>&1 < /dev/null &
  TLS_PID=$!
}

tls_kcat() {
  local files=$WORK/tls
  local secure=(-X security.protocol=ssl -X "ssl.ca.location=$files/ca.pem" -X "ssl.certificate.location=$files/ann.crt" -X "ssl.key.location=$files/ann.key")
  seq 1 20000 | kcat -P -q -b "$1" -t "$2" "${secure[@]}" -X acks=all
  [ "$(kcat -C -q -e -b "$1" -t "$2" -o beginning "${secure[@]}" | sort -n | uniq | wc -l)" = 20000 ]
  # Without a certificate nobody gets in.
  fails timeout 5 kcat -L -b "$1" -X security.protocol=ssl -X "ssl.ca.location=$files/ca.pem"
}

tls_python() {
  "$PYTHON" - "$1" "$2" "$WORK/tls" << 'P'
import sys
from confluent_kafka import Consumer, Producer
bootstrap, topic, files = sys.argv[1:]
secure = {
    "bootstrap.servers": bootstrap, "security.protocol": "SSL", "ssl.ca.location": f"{files}/ca.pem",
    "ssl.certificate.location": f"{files}/ann.crt", "ssl.key.location": f"{files}/ann.key",
}
producer = Producer(secure | {"enable.idempotence": True})
failed = []
for number in range(5000):
    producer.produce(topic, str(number).encode() * 50, on_delivery=lambda error, _: error and failed.append(error))
    producer.poll(0)
assert producer.flush(30) == 0 and not failed, failed
consumer = Consumer(secure | {"group.id": topic, "auto.offset.reset": "earliest"})
consumer.subscribe([topic])
read = set()
while len(read) < 5000:
    message = consumer.poll(30)
    assert message is not None and not message.error(), message
    read.add(message.value())
consumer.close()
P
}

tls_java() {
  local files=$WORK/tls config=$WORK/tls/java.properties
  cat > "$config" << PROPERTIES
security.protocol=SSL
ssl.truststore.location=$files/trust.p12
ssl.truststore.password=secret
ssl.keystore.type=PEM
ssl.keystore.location=$files/java.pem
PROPERTIES
  # Java wants PKCS#8, and the certificate behind it.
  cat "$files/ann.key" "$files/ann.crt" > "$files/java.pem"
  seq 1 3000 | kafka_program ConsoleProducer --bootstrap-server "$1" --topic "$2" --command-config "$config"
  kafka_program consumer.ConsoleConsumer --bootstrap-server "$1" --topic "$2" \
    --command-config "$config" --from-beginning --max-messages 3000 --timeout-ms 30000 > "$files/java.txt"
  [ "$(sort -n "$files/java.txt" | uniq | wc -l)" = 3000 ]
}

tls_names() { grep -q 'User:CN=ann,O=Acme\\, Inc' "$WORK/tls/broker.log"; }
