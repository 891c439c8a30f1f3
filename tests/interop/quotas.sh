# Sourced by `run`: quotas as Kafka's own tool sets them, and as its own producer feels them. The tool is in the
# jars of Apache Kafka (`install_kafka`), the producer in those of `install_java`.

kafka_configs() {
  "${QUICK_JAVA[@]}" -cp "$BUILT/kafka/lib/*" kafka.admin.ConfigCommand --bootstrap-server "$BOOTSTRAP" "$@" 2>&1
}

# Quotas of users, clients, both and addresses, with defaults; what is wrong is refused in Kafka's words.
quotas_tool() {
  local told=$WORK/quotas.txt
  kafka_configs --alter --add-config producer_byte_rate=1048576,request_percentage=150 --entity-type users --entity-name ann
  kafka_configs --alter --add-config consumer_byte_rate=2048 \
    --entity-type users --entity-name ann --entity-type clients --entity-default
  kafka_configs --alter --add-config controller_mutation_rate=2.5 --entity-type clients --entity-default
  kafka_configs --alter --add-config connection_creation_rate=1000 --entity-type ips --entity-name 10.0.0.7 | tee "$told"
  grep -q 'Completed updating config for ip 10.0.0.7' "$told"

  kafka_configs --describe --entity-type users --entity-name ann | tee "$told"
  grep -q "user-principal 'ann' are .*producer_byte_rate=1048576.0" "$told"
  grep -q 'request_percentage=150.0' "$told"
  kafka_configs --describe --entity-type users --entity-name ann --entity-type clients | tee "$told"
  grep -q "user-principal 'ann', the default client-id are consumer_byte_rate=2048.0" "$told"
  kafka_configs --describe --entity-type clients | tee "$told"
  grep -q 'the default client-id are controller_mutation_rate=2.5' "$told"
  kafka_configs --describe --entity-type ips | tee "$told"
  grep -q "ip '10.0.0.7' are connection_creation_rate=1000.0" "$told"

  fails kafka_configs --alter --add-config producer_byte_rate=0 --entity-type users --entity-name ann > "$told"
  grep -q 'Quota producer_byte_rate must be greater than 0' "$told"

  kafka_configs --alter --delete-config producer_byte_rate,request_percentage --entity-type users --entity-name ann
  kafka_configs --alter --delete-config consumer_byte_rate \
    --entity-type users --entity-name ann --entity-type clients --entity-default
  kafka_configs --alter --delete-config controller_mutation_rate --entity-type clients --entity-default
  kafka_configs --alter --delete-config connection_creation_rate --entity-type ips --entity-name 10.0.0.7
  kafka_configs --describe --entity-type clients | tee "$told"
  fails grep -q controller_mutation_rate "$told"
}

# kafka-producer-perf-test NAME RECORDS: what its metrics say of itself.
perf_producer() {
  kafka_program ProducerPerformance --topic quotas --num-records "$2" \
    --record-size 1000 --throughput -1 --print-metrics \
    --producer-props "bootstrap.servers=$BOOTSTRAP" "client.id=$1" 2>&1
}

# client_metric METRIC NAME: the value of one of these, as a whole number.
client_metric() {
  awk -F: -v name="$1:" 'index($0, name) == 1 {printf "%d\n", $NF}' "$WORK/$2.txt"
}

# 20 MB at 1 MB/s, of which ten seconds' worth may go at once; another client is as fast as before.
quotas_producer() {
  local rate
  "$TIDELOG_BIN" topic create --bootstrap "$BOOTSTRAP" quotas --partitions 1
  kafka_configs --alter --add-config producer_byte_rate=1000000 --entity-type clients --entity-name slow
  perf_producer free 20000 | tee "$WORK/free.txt"
  perf_producer slow 20000 | tee "$WORK/slow.txt"
  kafka_configs --alter --delete-config producer_byte_rate --entity-type clients --entity-name slow
  rate=$(sed -n 's/^20000 records sent, \([0-9]*\).*/\1/p' "$WORK/slow.txt")
  [ "$(client_metric producer-metrics:produce-throttle-time-max free)" = 0 ]
  [ "$(client_metric producer-metrics:produce-throttle-time-max slow)" -gt 100 ]
  [ "$rate" -le 2100 ]
}

# The same records are read at a quota that allows half of them at once.
quotas_consumer() {
  kafka_configs --alter --add-config consumer_byte_rate=1000000 --entity-type clients --entity-name reader
  kafka_program ConsumerPerformance --bootstrap-server "$BOOTSTRAP" \
    --topic quotas --num-records 20000 --timeout 60000 --print-metrics --command-property client.id=reader 2>&1 |
    tee "$WORK/reader.txt"
  kafka_configs --alter --delete-config consumer_byte_rate --entity-type clients --entity-name reader
  [ "$(client_metric consumer-fetch-manager-metrics:fetch-throttle-time-max reader)" -gt 100 ]
  # Begin, end, megabytes, a second, records.
  awk -F', ' '/^20[0-9][0-9]-/ && $5 >= 20000 {all = 1} END {exit !all}' "$WORK/reader.txt"
}

quotas_checks() {
  check "kafka-configs of Kafka 4.3 sets quotas of users, clients and addresses, shows and deletes them" quotas_tool
  check "kafka-producer-perf-test pauses beyond its quota, and only there" quotas_producer
  check "kafka-consumer-perf-test reads all records at its quota" quotas_consumer
}
