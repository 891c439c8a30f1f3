# Sourced by `run`: share groups (KIP-932), with clients of three languages and Kafka's own tools.

queues_of_every_library() {
  program queues-java "${QUICK_JAVA[@]}" -cp "$JAVA_CLASSES" tidelog.interop.Queues "$BOOTSTRAP"
  program queues-go "$BUILT/go-queues" "$BOOTSTRAP"
  program queues-python "$PYTHON" "$HERE/python/queues.py" "$BOOTSTRAP"
}

share_tool() {
  local tool=$1
  shift
  kafka_program "$tool" --bootstrap-server "$BOOTSTRAP" "$@" 2>&1
}

share_groups() { share_tool consumer.group.ShareGroupCommand "$@"; }

# from_the_start GROUP [,SETTING=VALUE...]: the group begins at the topic's start.
from_the_start() {
  share_tool ConfigCommand --entity-type groups --entity-name "$1" --alter \
    --add-config "share.auto.offset.reset=earliest${2:-}"
}

# share_lag GROUP: what is left to do in all partitions, as the tool tells it.
share_lag() {
  share_groups --describe --group "$1" | tee "$WORK/share.described" |
    awk -v group="$1" '$1 == group { lag += $5 } END { print lag }'
}

has_no_lag() { [ "$(share_lag "$1")" = 0 ]; }

queues_tools() {
  local topic=queue-tools-$RANDOM$RANDOM group=queue-tools-$RANDOM$RANDOM told=$WORK/share.told
  "$PYTHON" "$HERE/python/create_topic.py" "$BOOTSTRAP" "$topic"
  from_the_start "$group" | tee "$told"
  grep -q 'Completed updating config for group' "$told"
  share_tool ConfigCommand --entity-type groups --entity-name "$group" --describe | tee "$told"
  grep -q 'share.auto.offset.reset=earliest' "$told"
  seq 1 100 | kcat -P -q -b "$BOOTSTRAP" -t "$topic" -p 0
  share_tool consumer.ConsoleShareConsumer --topic "$topic" --group "$group" --max-messages 100 > "$WORK/share.got"
  seq 1 100 | cmp - <(head -n 100 "$WORK/share.got")
  share_groups --list | tee "$told"
  grep -qx "$group" "$told"
  [ "$(share_lag "$group")" = 0 ]
  share_groups --describe --group "$group" --state | tee "$told"
  grep -q Empty "$told"
  share_groups --reset-offsets --group "$group" --topic "$topic" --to-offset 90 --execute | tee "$told"
  [ "$(share_lag "$group")" = 10 ]
  "${QUICK_JAVA[@]}" -cp "$BUILT/java/dependency/*" -Xlog:disable "-XX:SharedArchiveFile=$BUILT/tools.jsa" \
    org.apache.kafka.tools.VerifiableShareConsumer --bootstrap-server "$BOOTSTRAP" --topic "$topic" \
    --group-id "$group" --acknowledgement-mode sync --ack-pattern accept,reject > "$WORK/share.verified" &
  local verified=$!
  # shellcheck disable=SC2064
  trap "kill $verified 2> /dev/null || true" EXIT
  await 60 "VerifiableShareConsumer to acknowledge" grep -q offsets_acknowledged "$WORK/share.verified"
  share_groups --describe --group "$group" --members | tee "$told"
  grep -q "^$group .*$topic:0" "$told"
  share_groups --delete --group "$group" | tee "$told" || true
  grep -q GroupNotEmptyException "$told"
  kill "$verified"
  wait "$verified" || true
  [ "$(share_lag "$group")" = 0 ]
  share_groups --delete-offsets --group "$group" --topic "$topic" | tee "$told"
  grep -qE "^$topic +Successful" "$told"
  share_groups --delete --group "$group" | tee "$told"
  grep -q 'was successful' "$told"
}

# words_of WORDS: the records that members have said these words of.
words_of() { cat "$WORK"/queue-member.* | grep "^[$1] " | cut -d ' ' -f 2-; }

# Lines are quickly counted, and there are at least as many as records.
has_words() {
  [ "$(cat "$WORK"/queue-member.* | wc -l)" -ge "$2" ] && [ "$(words_of "$1" | sort -u | wc -l)" -ge "$2" ]
}

# Gives the queue named $1 some work, which is added to GIVEN, and sees whether every member has had any since the mark.
all_work() {
  local said
  seq 1 600 | kcat -P -q -b "$BOOTSTRAP" -t "$1" -X acks=all -X sticky.partitioning.linger.ms=0
  GIVEN=$((GIVEN + 600))
  for said in "$WORK"/queue-member.*; do
    if [ ! -s "$said" ] || [ ! "$said" -nt "$WORK/queue.mark" ]; then return 1; fi
  done
}

# work_until_gone RECORDS PID: prints that many lines, and then more until the process has ended. The members therefore
# have work when the broker dies, however fast they are.
work_until_gone() {
  seq 1 "$1"
  until gone "$2"; do
    seq 1 100 || return
    sleep 0.01
  done
}

# A member of each library works on one queue while the broker dies that coordinates their group, and leads a third of
# the partitions. No record is confirmed twice, all are done, and each member goes on.
queue_with_a_killed_broker() {
  local topic=queue-killed-$RANDOM$RANDOM records=${INTEROP_QUEUE_RECORDS:-100000} members=() coordinator
  GIVEN=0
  rm -f "$WORK"/queue-member.*
  touch "$WORK/queue.mark"
  share_tool TopicCommand --create --topic "$topic" --partitions 6 --replication-factor 3
  # On a busy machine it takes some tries.
  from_the_start "$topic" ,share.delivery.count.limit=10
  "${QUICK_JAVA[@]}" -cp "$JAVA_CLASSES" tidelog.interop.QueueMember "$BOOTSTRAP" "$topic" "$topic" > "$WORK/queue-member.java" &
  members+=($!)
  "$BUILT/go-queues" "$BOOTSTRAP" "$topic" "$topic" > "$WORK/queue-member.go" &
  members+=($!)
  "$PYTHON" "$HERE/python/queues.py" "$BOOTSTRAP" "$topic" "$topic" > "$WORK/queue-member.python" &
  members+=($!)
  # shellcheck disable=SC2064
  trap "kill ${members[*]} 2> /dev/null || true" EXIT
  await 120 "work for every member" all_work "$topic"
  coordinator=$(share_groups --describe --group "$topic" --state | sed -nE "s/^$topic .*\(([0-9]+)\).*/\1/p")
  local coordinator_pid producer
  coordinator_pid=$(broker_pid "$coordinator")
  work_until_gone "$records" "$coordinator_pid" | tee "$WORK/queue.given" |
    kcat -P -q -E -b "$BOOTSTRAP" -t "$topic" -X acks=all -X enable.idempotence=true &
  producer=$!
  # shellcheck disable=SC2064
  trap "kill ${members[*]} $producer 2> /dev/null || true" EXIT
  await 60 "a tenth of the work" has_words DU $((GIVEN + records / 10))
  kill_broker "$coordinator"
  wait "$producer"
  records=$((GIVEN + $(wc -l < "$WORK/queue.given")))
  await 120 "every record" has_words DU "$records"
  touch "$WORK/queue.mark"
  GIVEN=0
  await 120 "every member to go on" all_work "$topic"
  records=$((records + GIVEN))
  restart_broker "$coordinator"
  await 60 "the last records" has_words DU "$records"
  await 60 "an end of the work" has_no_lag "$topic"
  kill "${members[@]}"
  wait "${members[@]}" || true
  wc -l "$WORK"/queue-member.*
  words_of D | sort | uniq -d | tee "$WORK/queue.twice" | head
  [ ! -s "$WORK/queue.twice" ]
  [ "$(words_of DU | sort -u | wc -l)" = "$records" ]
}

queues_checks() {
  queues_of_every_library
  check "kafka-share-groups, kafka-configs and the share consumers of Kafka's tools" queues_tools
  check "a queue with members of three libraries, a broker killed: every record done, none confirmed twice" \
    queue_with_a_killed_broker
}
