# Sourced by `run`: one broker of Apache Kafka 4.3, for what our client promises beside our own brokers.
# It listens without encryption at KAFKA_PORT, with TLS and SASL at the next, with TLS at the one after.

KAFKA_VERSION=${KAFKA_VERSION:-4.3.0}
KAFKA_PORT=$((FIRST_PORT + 400))
# Whose messages ours are compared with.
MESSAGES_VERSION=4.4.0

# Kafka's jars come by Maven, as those of the Java client do.
install_kafka() {
  local dir=$BUILT/kafka
  [ -d "$dir/lib" ] && return
  mkdir -p "$dir"
  cat > "$dir/pom.xml" << POM
<project xmlns="http://maven.apache.org/POM/4.0.0"><modelVersion>4.0.0</modelVersion>
<groupId>tidelog.interop</groupId><artifactId>kafka</artifactId><version>1</version><dependencies>
<dependency><groupId>org.apache.kafka</groupId><artifactId>kafka_2.13</artifactId><version>$KAFKA_VERSION</version></dependency>
<dependency><groupId>org.slf4j</groupId><artifactId>slf4j-nop</artifactId><version>1.7.36</version></dependency>
</dependencies></project>
POM
  (cd "$dir" && mvn -q -B dependency:copy-dependencies -DoutputDirectory=lib.new && mv lib.new lib)
}

# Kafka's definitions of its messages are in the jar of its clients.
install_messages() {
  local dir=$BUILT/messages-$MESSAGES_VERSION
  [ -d "$dir" ] && return
  # It also leaves a marker below the folder it is called in.
  rm -rf "$dir.new" && mkdir -p "$dir.new" && (cd "$dir.new" &&
    mvn -q -B org.apache.maven.plugins:maven-dependency-plugin:3.7.1:unpack "-Dartifact=org.apache.kafka:kafka-clients:$MESSAGES_VERSION" \
      '-Dmdep.unpack.includes=common/message/*' "-DoutputDirectory=$dir.new") && mv "$dir.new" "$dir"
}

kafka_messages() {
  KAFKA_MESSAGES=$BUILT/messages-$MESSAGES_VERSION/common/message \
    cargo test --manifest-path "$REPO/Cargo.toml" --workspace --test documents --test generated definitions -- --ignored
}

# A CA, a certificate that it issues for 127.0.0.1, and an unrelated CA, as PEM.
make_certificates() {
  local dir=$1
  openssl req -x509 -newkey rsa:2048 -nodes -days 2 -subj "/CN=interop authority" \
    -keyout "$dir/ca.key" -out "$dir/ca.pem"
  openssl req -x509 -newkey rsa:2048 -nodes -days 2 -subj "/CN=unrelated authority" \
    -keyout "$dir/unrelated-ca.key" -out "$dir/unrelated-ca.pem"
  openssl req -newkey rsa:2048 -nodes -subj "/CN=127.0.0.1" -keyout "$dir/broker.key" -out "$dir/broker.csr"
  openssl x509 -req -in "$dir/broker.csr" -CA "$dir/ca.pem" -CAkey "$dir/ca.key" -CAcreateserial -days 2 \
    -extfile <(printf 'subjectAltName=IP:127.0.0.1\nbasicConstraints=CA:FALSE') -out "$dir/broker.crt"
  cat "$dir/broker.key" "$dir/broker.crt" > "$dir/broker.pem"
}

start_kafka() {
  local dir=$WORK/kafka port=$KAFKA_PORT module=org.apache.kafka.common.security
  local java=("${QUICK_JAVA[@]}" -cp "$BUILT/kafka/lib/*")
  rm -rf "$dir"
  mkdir "$dir"
  make_certificates "$dir" > "$dir/openssl.log" 2>&1
  cat > "$dir/server.properties" << P
process.roles=broker,controller
node.id=1
controller.quorum.voters=1@127.0.0.1:$((port + 3))
listeners=PLAINTEXT://127.0.0.1:$port,SASL_SSL://127.0.0.1:$((port + 1)),SSL://127.0.0.1:$((port + 2)),CONTROLLER://127.0.0.1:$((port + 3))
advertised.listeners=PLAINTEXT://127.0.0.1:$port,SASL_SSL://127.0.0.1:$((port + 1)),SSL://127.0.0.1:$((port + 2))
controller.listener.names=CONTROLLER
listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SASL_SSL:SASL_SSL,SSL:SSL
log.dirs=$dir/data
offsets.topic.replication.factor=1
offsets.topic.num.partitions=8
transaction.state.log.replication.factor=1
transaction.state.log.min.isr=1
transaction.state.log.num.partitions=8
group.initial.rebalance.delay.ms=0
group.min.session.timeout.ms=1000
group.consumer.min.heartbeat.interval.ms=100
group.consumer.heartbeat.interval.ms=500
ssl.keystore.type=PEM
ssl.keystore.location=$dir/broker.pem
ssl.truststore.type=PEM
ssl.truststore.location=$dir/ca.pem
listener.name.ssl.ssl.client.auth=required
listener.name.sasl_ssl.sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256,SCRAM-SHA-512,OAUTHBEARER
listener.name.sasl_ssl.plain.sasl.jaas.config=$module.plain.PlainLoginModule required user_ann="secret";
listener.name.sasl_ssl.scram-sha-256.sasl.jaas.config=$module.scram.ScramLoginModule required;
listener.name.sasl_ssl.scram-sha-512.sasl.jaas.config=$module.scram.ScramLoginModule required;
listener.name.sasl_ssl.oauthbearer.sasl.jaas.config=$module.oauthbearer.OAuthBearerLoginModule required unsecuredLoginStringClaim_sub="broker";
${KAFKA_SETTINGS:-}
P
  "${java[@]}" kafka.tools.StorageTool format -t "$("${java[@]}" kafka.tools.StorageTool random-uuid)" \
    --add-scram 'SCRAM-SHA-256=[name=ann,password=secret]' --add-scram 'SCRAM-SHA-512=[name=ann,password=secret]' \
    ${KAFKA_FORMAT:-} -c "$dir/server.properties" > "$dir/format.log" 2>&1
  "${java[@]}" -Xms256m -Xmx512m kafka.Kafka "$dir/server.properties" > "$dir/kafka.log" 2>&1 < /dev/null &
  KAFKA_PID=$!
  await 120 "Apache Kafka to start" kcat -L -b "127.0.0.1:$port" -m 2
}

stop_kafka() {
  [ -n "${KAFKA_PID:-}" ] || return 0
  kill "$KAFKA_PID" 2> /dev/null || true
  wait "$KAFKA_PID" 2> /dev/null || true
  KAFKA_PID=
}

# The same promises that `cargo test` checks against our brokers, and security, which those lack.
client_vs_kafka() {
  # With these tests crates are as `cargo test` has built them, and need not be built again.
  if ! cargo build --manifest-path "$REPO/Cargo.toml" --workspace --bin client-suite --test documents --test generated \
    > "$WORK/client-suite.log" 2>&1; then
    fail "build client-suite"
    tail -n 15 "$WORK/client-suite.log" | sed 's/^/    /'
    return
  fi
  if ! start_kafka; then
    fail "start Apache Kafka"
    tail -n 15 "$WORK/kafka/format.log" "$WORK/kafka/kafka.log" 2> /dev/null | sed 's/^/    /'
    return
  fi
  TIDELOG_TEST_CERTIFICATES=$WORK/kafka program client-vs-kafka "$CLIENT_SUITE" "127.0.0.1:$KAFKA_PORT" core,groups,nextgen,transactions,security
  stop_kafka
}

plans_vs_kafka() {
  local KAFKA_SETTINGS=$'authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\nsuper.users=User:ANONYMOUS'
  if start_kafka; then
    program plans-vs-kafka "$HERE/plans-vs-kafka" "$TIDELOG_BIN" "127.0.0.1:$KAFKA_PORT"
  else
    fail "start Apache Kafka with an authorizer"
  fi
  stop_kafka
}
