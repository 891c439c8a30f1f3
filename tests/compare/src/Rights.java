package tidelog.compare;

import static org.apache.kafka.common.protocol.ApiKeys.*;

/** What an ordinary user is told who lacks rights, for every API. */
final class Rights {
    private static final String PARTITION_0 = "partitions: [{partitionIndex: 0";

    private Rights() { }

    static void run(Both both) {
        both.topic("log", "configs: []");
        both.topic("other", "configs: []");
        both.topic("doomed", "configs: []");
        both.produce("log", "values: ['a', 'b']");
        try (Guest guest = new Guest(both)) {
            rules(both, guest);
            records(both, guest);
            transactions(both, guest);
            topics(both, guest);
            groups(guest);
            nextGroups(guest);
            streamsGroups(guest);
            shareGroups(guest);
            configs(guest);
            cluster(guest);
            security(guest);
        }
    }

    /** Which of several rules counts. */
    private static void rules(Both both, Guest guest) {
        if (both.speaks(METADATA, 12)) {
            guest.ask(METADATA, "operations on topics", """
                {allowAutoTopicCreation: false, includeTopicAuthorizedOperations: true,
                  topics: [{name: '$log'}, {name: '$other'}]}""", "WRITE TOPIC $log", "ALTER_CONFIGS TOPIC $log",
                "DENY WRITE TOPIC $log", "DELETE TOPIC ot..", "READ TOPIC *", "DENY DESCRIBE TOPIC lo..", "ALL TOPIC *",
                "ALL TOPIC *..", "DENY ALL TOPIC o..");
        }
        String init = "{transactionalId: null, transactionTimeoutMs: 60000}";
        guest.ask(INIT_PRODUCER_ID, "one topic and denials", init, "WRITE TOPIC abc", "DENY WRITE TOPIC ab",
            "DENY WRITE TOPIC abcd..", "DENY WRITE TOPIC ab..", "WRITE TOPIC a..", "DENY WRITE TOPIC a..",
            "WRITE TOPIC *", "DENY WRITE TOPIC *");
        guest.ask(INIT_PRODUCER_ID, "all operations", init, "ALL TOPIC abc", "DENY ALL TOPIC abc",
            "ALL CLUSTER kafka-cluster");
    }

    private static void records(Both both, Guest guest) {
        guest.ask(PRODUCE, "two topics", """
            {timeoutMs: 5000, acks: -1, topicData: [
              {name: '$log', topicId: '$log_id', partitionData: [{index: 0, records: {values: ['a']}}]},
              {name: '$other', topicId: '$other_id', partitionData: [{index: 0, records: {values: ['a']}}]}]}""",
            "WRITE TOPIC $log", "WRITE TOPIC $other");
        guest.ask(PRODUCE, "unknown", """
            {timeoutMs: 5000, acks: -1, topicData: [{name: 'nobody-$n', topicId: 'AAAAAAAAAAAAAAAAAAAABQ',
              partitionData: [{index: 0, records: {values: ['a']}}]}]}""", "WRITE TOPIC nobody-$n");
        guest.ask(PRODUCE, "in a transaction", Produce.request("acks: -1, transactionalId: 't-$n'", "log",
            "values: ['a'], transactional: true, baseSequence: 0, producerId: 12345, producerEpoch: 0"),
            "WRITE TOPIC $log", "WRITE TRANSACTIONAL_ID t-$n");
        guest.ask(FETCH, "two topics", fetch("-1"), "READ TOPIC $log", "READ TOPIC $other");
        if (!both.speaks(FETCH, 15)) {
            guest.ask(FETCH, "as a broker", fetch("1"), "READ TOPIC $log");
        }
        guest.ask(LIST_OFFSETS, "two topics", """
            {replicaId: -1, topics: [{name: '$log', partitions: [{partitionIndex: 0, timestamp: -1}]},
              {name: 'nobody-$n', partitions: [{partitionIndex: 0, timestamp: -1}]}]}""",
            "DESCRIBE TOPIC $log", "DESCRIBE TOPIC nobody-$n");
        String epochs = "{replicaId: -1, topics: [{topic: '$log', partitions: [{leaderEpoch: '$log_epoch'}]}]}";
        guest.ask(OFFSET_FOR_LEADER_EPOCH, "a topic", epochs, "DESCRIBE TOPIC $log");
        guest.ask(OFFSET_FOR_LEADER_EPOCH, "as a broker", epochs, "CLUSTER_ACTION CLUSTER kafka-cluster");
        guest.ask(DELETE_RECORDS, "two topics", """
            {timeoutMs: 5000, topics: [{name: '$log', partitions: [{partitionIndex: 0, offset: 1}]},
              {name: 'nobody-$n', partitions: [{partitionIndex: 0, offset: 1}]}]}""",
            "DELETE TOPIC $log", "DELETE TOPIC nobody-$n");
    }

    private static String fetch(String replica) {
        return """
            {maxWaitMs: 0, minBytes: 0, replicaId: %s, topics: [
              {topic: '$log', topicId: '$log_id', partitions: [{fetchOffset: 1, partitionMaxBytes: 10000}]},
              {topic: '$other', topicId: '$other_id', partitions: [{fetchOffset: 0, partitionMaxBytes: 10000}]}]}"""
            .formatted(replica);
    }

    private static void transactions(Both both, Guest guest) {
        String init = "{transactionalId: null, transactionTimeoutMs: 60000}";
        guest.ask(INIT_PRODUCER_ID, "without a transaction", init, "IDEMPOTENT_WRITE CLUSTER kafka-cluster");
        guest.ask(INIT_PRODUCER_ID, "to write somewhere", init, "READ TOPIC $log", "WRITE TOPIC any");
        guest.ask(INIT_PRODUCER_ID, "a transaction", "{transactionalId: 't-$n', transactionTimeoutMs: 60000}",
            "DESCRIBE TRANSACTIONAL_ID t-$n", "WRITE TRANSACTIONAL_ID t-$n");
        String topics = "[{name: '$log', partitions: [0]}, {name: '$other', partitions: [0]}]";
        if (both.speaks(ADD_PARTITIONS_TO_TXN, 4)) {
            guest.ask(ADD_PARTITIONS_TO_TXN, "as a broker", "{transactions: [{transactionalId: 't-$n', "
                + "producerId: 12345, producerEpoch: 0, topics: " + topics + "}]}",
                "WRITE TRANSACTIONAL_ID t-$n", "CLUSTER_ACTION CLUSTER kafka-cluster");
        } else {
            guest.ask(ADD_PARTITIONS_TO_TXN, "two topics", "{v3AndBelowTransactionalId: 't-$n', "
                + "v3AndBelowProducerId: 12345, v3AndBelowProducerEpoch: 0, v3AndBelowTopics: " + topics + "}",
                "WRITE TRANSACTIONAL_ID t-$n", "WRITE TOPIC $log", "WRITE TOPIC $other");
        }
        String producer = "{transactionalId: 't-$n', producerId: 12345, producerEpoch: 0, ";
        guest.ask(ADD_OFFSETS_TO_TXN, "a group", producer + "groupId: 'g-$n'}",
            "WRITE TRANSACTIONAL_ID t-$n", "READ GROUP g-$n");
        guest.ask(END_TXN, "commit", producer + "committed: true}", "WRITE TRANSACTIONAL_ID t-$n");
        guest.ask(TXN_OFFSET_COMMIT, "two topics", producer + "groupId: 'g-$n', topics: ["
            + "{name: '$log', topicId: '$log_id', " + PARTITION_0 + ", committedOffset: 1, committedMetadata: ''}]}, "
            + "{name: '$other', topicId: '$other_id', " + PARTITION_0
            + ", committedOffset: 1, committedMetadata: ''}]}]}",
            "WRITE TRANSACTIONAL_ID t-$n", "READ GROUP g-$n", "READ TOPIC $log", "READ TOPIC $other");
        String markers = """
            {markers: [{producerId: 4444, producerEpoch: 3, transactionResult: false, coordinatorEpoch: 0,
              topics: [{name: '$log', partitionIndexes: [5]}]}]}""";
        guest.ask(WRITE_TXN_MARKERS, "as a tool", markers, "ALTER CLUSTER kafka-cluster");
        guest.ask(WRITE_TXN_MARKERS, "as a broker", markers, "CLUSTER_ACTION CLUSTER kafka-cluster");
        guest.ask(DESCRIBE_PRODUCERS, "two topics", """
            {topics: [{name: '$log', partitionIndexes: [0]}, {name: 'nobody-$n', partitionIndexes: [0]},
              {name: 'a b', partitionIndexes: [0]}]}""", "READ TOPIC $log", "READ TOPIC nobody-$n");
        guest.ask(DESCRIBE_TRANSACTIONS, "two", "{transactionalIds: ['t-$n', 'nobody-$n']}",
            "DESCRIBE TRANSACTIONAL_ID t-$n", "DESCRIBE TRANSACTIONAL_ID nobody-$n");
        guest.ask(LIST_TRANSACTIONS, "all", "{}", "DESCRIBE TRANSACTIONAL_ID t-$n");
    }

    private static void topics(Both both, Guest guest) {
        guest.ask(METADATA, "all topics", """
            {allowAutoTopicCreation: false, topics: null, includeTopicAuthorizedOperations: true}""",
            "DESCRIBE TOPIC $log", "READ TOPIC $other");
        guest.ask(METADATA, "by name", """
            {allowAutoTopicCreation: false, topics: [{name: '$log'}, {name: '$other'}, {name: 'nobody-$n'}]}""",
            "DESCRIBE TOPIC $log", "DESCRIBE TOPIC nobody-$n");
        guest.ask(METADATA, "by id", """
            {allowAutoTopicCreation: false, topics: [{topicId: '$log_id', name: null},
              {topicId: '$other_id', name: null}]}""", "DESCRIBE TOPIC $log");
        guest.ask(METADATA, "what is made by asking", "{topics: [{name: 'asked-$n'}]}",
            "DESCRIBE TOPIC asked-$n", "CREATE TOPIC asked-$n");
        guest.ask(METADATA, "operations on the cluster", """
            {allowAutoTopicCreation: false, topics: [], includeClusterAuthorizedOperations: true}""",
            "CREATE CLUSTER kafka-cluster", "DESCRIBE CLUSTER kafka-cluster");
        guest.ask(DESCRIBE_TOPIC_PARTITIONS, "all topics", "{topics: []}", "DESCRIBE TOPIC $log");
        guest.ask(DESCRIBE_TOPIC_PARTITIONS, "by name", """
            {topics: [{name: '$log'}, {name: '$other'}, {name: 'nobody-$n'}]}""",
            "DESCRIBE TOPIC $log", "DESCRIBE TOPIC nobody-$n");
        String create = """
            {timeoutMs: 5000, validateOnly: true, topics: [
              {name: 'new-$n', numPartitions: 1, replicationFactor: 1},
              {name: '$log', numPartitions: 1, replicationFactor: 1}]}""";
        guest.ask(CREATE_TOPICS, "two topics", create, "CREATE TOPIC new-$n", "DESCRIBE_CONFIGS TOPIC new-$n",
            "CREATE TOPIC $log");
        guest.ask(CREATE_TOPICS, "any topic", create, "CREATE CLUSTER kafka-cluster");
        guest.ask(CREATE_PARTITIONS, "two topics", """
            {timeoutMs: 5000, validateOnly: true, topics: [{name: '$log', count: 2, assignments: null},
              {name: 'nobody-$n', count: 2, assignments: null}]}""", "ALTER TOPIC $log", "ALTER TOPIC nobody-$n");
        if (both.speaks(DELETE_TOPICS, 6)) {
            guest.ask(DELETE_TOPICS, "by id", "{timeoutMs: 5000, topics: [{name: null, topicId: '$log_id'}]}",
                "DESCRIBE TOPIC $log");
            guest.ask(DELETE_TOPICS, "by name",
                "{timeoutMs: 5000, topics: [{name: '$doomed'}, {name: 'nobody-$n'}]}",
                "DESCRIBE TOPIC nobody-$n", "DESCRIBE TOPIC $doomed", "DELETE TOPIC $doomed");
        } else {
            guest.ask(DELETE_TOPICS, "by name", "{timeoutMs: 5000, topicNames: ['$doomed', 'nobody-$n']}",
                "DESCRIBE TOPIC $doomed", "ALL CLUSTER kafka-cluster");
        }
        guest.ask(ELECT_LEADERS, "a topic", """
            {timeoutMs: 5000, topicPartitions: [{topic: '$log', partitions: [0]}]}""",
            "DESCRIBE CLUSTER kafka-cluster", "ALTER CLUSTER kafka-cluster");
        guest.ask(ALTER_PARTITION_REASSIGNMENTS, "a topic", "{timeoutMs: 5000, topics: [{name: '$log', "
            + PARTITION_0 + ", replicas: null}]}]}", "ALTER CLUSTER kafka-cluster");
        guest.ask(LIST_PARTITION_REASSIGNMENTS, "a topic",
            "{timeoutMs: 5000, topics: [{name: '$log', partitionIndexes: [0]}]}", "DESCRIBE CLUSTER kafka-cluster");
    }

    private static void groups(Guest guest) {
        for (String type : new String[] {"GROUP", "TRANSACTIONAL_ID"}) {
            String key = "{keyType: " + (type.equals("GROUP") ? 0 : 1);
            String right = "DESCRIBE " + type + " g-$n";
            guest.ask(FIND_COORDINATOR, type + ", as one", key + ", key: 'g-$n'}", right);
            guest.ask(FIND_COORDINATOR, type, key + ", coordinatorKeys: ['g-$n', 'other-$n']}", right);
        }
        String topics = "topics: [{name: '$log', topicId: '$log_id', " + PARTITION_0;
        String others = "{name: '$other', topicId: '$other_id', " + PARTITION_0;
        guest.ask(OFFSET_COMMIT, "two topics", "{groupId: 'g-$n', " + topics
            + ", committedOffset: 1, committedMetadata: ''}]}, " + others
            + ", committedOffset: 1, committedMetadata: ''}]}]}",
            "READ GROUP g-$n", "READ TOPIC $log", "READ TOPIC $other");
        guest.ask(OFFSET_FETCH, "one group", """
            {groupId: 'g-$n', topics: [{name: '$log', partitionIndexes: [0]}, {name: '$other', partitionIndexes: [0]}]}""",
            "DESCRIBE GROUP g-$n", "DESCRIBE TOPIC $log");
        guest.ask(OFFSET_FETCH, "two groups", """
            {groups: [{groupId: 'g-$n', topics: [{name: '$log', topicId: '$log_id', partitionIndexes: [0]},
              {name: '$other', topicId: '$other_id', partitionIndexes: [0]}]}, {groupId: 'x-$n', topics: null}]}""",
            "DESCRIBE GROUP g-$n", "DESCRIBE TOPIC $log");
        guest.ask(OFFSET_FETCH, "all topics", "{groups: [{groupId: 'g-$n', topics: null}]}",
            "DESCRIBE GROUP g-$n", "DESCRIBE TOPIC $log");
        guest.ask(OFFSET_DELETE, "two topics", "{groupId: 'g-$n', topics: [{name: '$log', " + PARTITION_0
            + "}]}, {name: '$other', " + PARTITION_0 + "}]}]}",
            "DELETE GROUP g-$n", "READ TOPIC $other");
        guest.ask(JOIN_GROUP, "", """
            {groupId: 'join-$n', sessionTimeoutMs: 30000, rebalanceTimeoutMs: 30000, protocolType: 'consumer',
              protocols: [{name: 'p', metadata: 'm'}]}""", "DESCRIBE GROUP join-$n", "READ GROUP join-$n");
        String member = "{groupId: 'g-$n', generationId: 1, memberId: 'm'}";
        guest.ask(SYNC_GROUP, "", member, "READ GROUP g-$n");
        guest.ask(HEARTBEAT, "", member, "READ GROUP g-$n");
        guest.ask(LEAVE_GROUP, "as one", "{groupId: 'g-$n', memberId: 'm'}", "READ GROUP g-$n");
        guest.ask(LEAVE_GROUP, "two members", "{groupId: 'g-$n', members: [{memberId: 'm'}, {memberId: 'o'}]}",
            "READ GROUP g-$n");
        guest.ask(DESCRIBE_GROUPS, "two", "{groups: ['g-$n', 'nobody-$n'], includeAuthorizedOperations: true}",
            "DESCRIBE GROUP g-$n", "DELETE GROUP nobody-$n");
        guest.ask(LIST_GROUPS, "", "{}", "DESCRIBE GROUP g-$n", "DESCRIBE CLUSTER kafka-cluster");
        guest.ask(DELETE_GROUPS, "two", "{groupsNames: ['g-$n', 'nobody-$n']}",
            "DESCRIBE GROUP g-$n", "DELETE GROUP g-$n");
    }

    private static void nextGroups(Guest guest) {
        guest.ask(CONSUMER_GROUP_HEARTBEAT, "join", """
            {groupId: 'next-$n', memberId: 'm', memberEpoch: 0, rebalanceTimeoutMs: 30000,
              subscribedTopicNames: ['$log', '$other'], topicPartitions: []}""",
            "READ GROUP next-$n", "DESCRIBE TOPIC $log", "DESCRIBE TOPIC $other");
        guest.ask(CONSUMER_GROUP_DESCRIBE, "two", "{groupIds: ['next-$n', 'x-$n'], includeAuthorizedOperations: true}",
            "DESCRIBE GROUP next-$n", "DESCRIBE TOPIC $log", "DESCRIBE TOPIC $other");
    }

    private static void streamsGroups(Guest guest) {
        guest.ask(STREAMS_GROUP_HEARTBEAT, "join", """
            {groupId: 'streams-$n', memberId: 'm', memberEpoch: 0, rebalanceTimeoutMs: 30000, processId: 'p',
              activeTasks: [], standbyTasks: [], warmupTasks: [],
              topology: {epoch: 0, subtopologies: [{subtopologyId: '0', sourceTopics: ['$log', '$other']}]}}""",
            "READ GROUP streams-$n", "DESCRIBE TOPIC $log", "DESCRIBE TOPIC $other");
        guest.ask(STREAMS_GROUP_DESCRIBE, "two", "{groupIds: ['streams-$n', 'x-$n'], includeAuthorizedOperations: true}",
            "DESCRIBE GROUP streams-$n", "DESCRIBE TOPIC $log", "DESCRIBE TOPIC $other");
    }

    private static void shareGroups(Guest guest) {
        guest.ask(SHARE_GROUP_HEARTBEAT, "join", """
            {groupId: 'share-$n', memberId: 'm', memberEpoch: 0, subscribedTopicNames: ['$log', '$other']}""",
            "READ GROUP share-$n", "DESCRIBE TOPIC $log", "DESCRIBE TOPIC $other");
        guest.ask(SHARE_GROUP_DESCRIBE, "two",
            "{groupIds: ['share-$n', 'x-$n'], includeAuthorizedOperations: true}",
            "DESCRIBE GROUP share-$n", "DESCRIBE TOPIC $log", "DESCRIBE TOPIC $other");
        String other = "{topicId: '$other_id', partitions: [{partitionIndex: 0}]}";
        guest.ask(SHARE_FETCH, "a topic", """
            {groupId: 'share-$n', memberId: 'm', shareSessionEpoch: 0, maxBytes: 100000, maxRecords: 1, batchSize: 1,
              topics: [%s]}""".formatted(other), "READ GROUP share-$n");
        guest.ask(SHARE_ACKNOWLEDGE, "without a session", """
            {groupId: 'share-$n', memberId: 'x', shareSessionEpoch: 1, topics: [%s]}""".formatted(other),
            "READ GROUP share-$n", "READ TOPIC $other");
        guest.ask(DESCRIBE_SHARE_GROUP_OFFSETS, "all topics", "{groups: [{groupId: 'share-$n', topics: null}]}",
            "DESCRIBE GROUP share-$n", "DESCRIBE TOPIC $log", "DESCRIBE TOPIC $other");
        guest.ask(DESCRIBE_SHARE_GROUP_OFFSETS, "a topic", """
            {groups: [{groupId: 'share-$n', topics: [{topicName: '$log', partitions: [0]}]}]}""",
            "DESCRIBE GROUP share-$n", "DESCRIBE TOPIC $log");
        guest.ask(ALTER_SHARE_GROUP_OFFSETS, "two topics", """
            {groupId: 'alter-$n', topics: [
              {topicName: '$log', partitions: [{partitionIndex: 0, startOffset: 0}]},
              {topicName: '$other', partitions: [{partitionIndex: 0, startOffset: 0}]}]}""",
            "READ GROUP alter-$n", "READ TOPIC $log", "READ TOPIC $other");
        guest.ask(DELETE_SHARE_GROUP_OFFSETS, "two topics",
            "{groupId: 'alter-$n', topics: [{topicName: '$log'}, {topicName: '$other'}]}",
            "DELETE GROUP alter-$n", "READ TOPIC $log", "READ TOPIC $other");
    }

    private static void configs(Guest guest) {
        String resources = """
            {resourceType: 2, resourceName: '$log', KEYS 'retention.ms' END},
            {resourceType: 2, resourceName: 'nobody-$n', KEYS 'retention.ms' END},
            {resourceType: 4, resourceName: '1', KEYS 'message.max.bytes' END},
            {resourceType: 32, resourceName: 'g-$n', KEYS 'consumer.session.timeout.ms' END}]}""";
        guest.ask(DESCRIBE_CONFIGS, "of each kind",
            "{resources: [" + resources.replace("KEYS", "configurationKeys: [").replace("END", "]"),
            "DESCRIBE_CONFIGS TOPIC $log", "DESCRIBE_CONFIGS CLUSTER kafka-cluster", "DESCRIBE_CONFIGS GROUP g-$n");
        String changes = "{validateOnly: true, resources: ["
            + resources.replace("KEYS", "configs: [{name:").replace("END", ", value: '50000'}]");
        String[] rights = {"ALTER_CONFIGS TOPIC $log", "ALTER_CONFIGS CLUSTER kafka-cluster", "ALTER_CONFIGS GROUP g-$n"};
        guest.ask(ALTER_CONFIGS, "of each kind", changes, rights);
        guest.ask(INCREMENTAL_ALTER_CONFIGS, "of each kind", changes, rights);
        guest.ask(LIST_CONFIG_RESOURCES, "", "{resourceTypes: []}", "DESCRIBE_CONFIGS CLUSTER kafka-cluster");
    }

    private static void cluster(Guest guest) {
        String describe = "DESCRIBE CLUSTER kafka-cluster";
        String alter = "ALTER CLUSTER kafka-cluster";
        guest.ask(DESCRIBE_CLUSTER, "with operations", "{includeClusterAuthorizedOperations: true}",
            "CREATE CLUSTER kafka-cluster", describe);
        guest.ask(DESCRIBE_LOG_DIRS, "a topic", "{topics: [{topic: '$log', partitions: [0]}]}", describe);
        guest.ask(ALTER_REPLICA_LOG_DIRS, "an unknown directory",
            "{dirs: [{path: '/absent', topics: [{name: '$log', partitions: [0]}]}]}", describe, alter);
        guest.ask(DESCRIBE_QUORUM, "the metadata", """
            {topics: [{topicName: '__cluster_metadata', partitions: [{partitionIndex: 1}]}]}""", describe);
        guest.ask(UNREGISTER_BROKER, "unknown", "{brokerId: 99}", describe, alter);
        guest.ask(UPDATE_FEATURES, "the present level",
            "{featureUpdates: [{feature: 'transaction.version', maxVersionLevel: 2}]}", describe, alter);
    }

    private static void security(Guest guest) {
        String describe = "DESCRIBE CLUSTER kafka-cluster";
        String alter = "ALTER CLUSTER kafka-cluster";
        String nobody = "principalFilter: 'User:nobody', hostFilter: null, resourceNameFilter: null, "
            + "resourceTypeFilter: 1, patternTypeFilter: 1, operation: 1, permissionType: 1";
        guest.ask(CREATE_ACLS, "a rule", """
            {creations: [{resourceType: 2, resourceName: 'x', resourcePatternType: 3, principal: 'User:nobody',
              host: '*', operation: 3, permissionType: 3}]}""", describe, alter);
        guest.ask(DESCRIBE_ACLS, "of nobody", "{" + nobody + "}", describe);
        guest.ask(DELETE_ACLS, "of nobody", "{filters: [{" + nobody + "}]}", alter);
        guest.ask(DESCRIBE_CLIENT_QUOTAS, "", "{components: [], strict: false}",
            describe, "DESCRIBE_CONFIGS CLUSTER kafka-cluster");
        guest.ask(ALTER_CLIENT_QUOTAS, "", """
            {validateOnly: true, entries: [{entity: [{entityType: 'user', entityName: 'nobody'}],
              ops: [{key: 'producer_byte_rate', value: 1000.0}]}]}""", alter, "ALTER_CONFIGS CLUSTER kafka-cluster");
        guest.ask(DESCRIBE_USER_SCRAM_CREDENTIALS, "", "{users: [{name: 'nobody'}]}", describe);
        guest.ask(ALTER_USER_SCRAM_CREDENTIALS, "", "{deletions: [{name: 'nobody', mechanism: 1}]}", describe, alter);
        guest.ask(SASL_HANDSHAKE, "where nobody logs in", "{mechanism: 'PLAIN'}");
        guest.ask(SASL_AUTHENTICATE, "where nobody logs in", "{authBytes: 'x'}");
        guest.ask(CREATE_DELEGATION_TOKEN, "", "{maxLifetimeMs: -1}");
        guest.ask(DESCRIBE_DELEGATION_TOKEN, "", "{owners: null}");
        guest.ask(RENEW_DELEGATION_TOKEN, "", "{hmac: 'x', renewPeriodMs: 1000}");
        guest.ask(EXPIRE_DELEGATION_TOKEN, "", "{hmac: 'x', expiryTimePeriodMs: 1000}");
    }
}
