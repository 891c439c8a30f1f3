package tidelog.compare;

import static org.apache.kafka.common.protocol.ApiKeys.ALTER_PARTITION_REASSIGNMENTS;
import static org.apache.kafka.common.protocol.ApiKeys.ALTER_REPLICA_LOG_DIRS;
import static org.apache.kafka.common.protocol.ApiKeys.API_VERSIONS;
import static org.apache.kafka.common.protocol.ApiKeys.CREATE_ACLS;
import static org.apache.kafka.common.protocol.ApiKeys.DELETE_ACLS;
import static org.apache.kafka.common.protocol.ApiKeys.DESCRIBE_ACLS;
import static org.apache.kafka.common.protocol.ApiKeys.DESCRIBE_CLUSTER;
import static org.apache.kafka.common.protocol.ApiKeys.DESCRIBE_LOG_DIRS;
import static org.apache.kafka.common.protocol.ApiKeys.DESCRIBE_QUORUM;
import static org.apache.kafka.common.protocol.ApiKeys.ELECT_LEADERS;
import static org.apache.kafka.common.protocol.ApiKeys.FETCH;
import static org.apache.kafka.common.protocol.ApiKeys.LIST_PARTITION_REASSIGNMENTS;
import static org.apache.kafka.common.protocol.ApiKeys.METADATA;
import static org.apache.kafka.common.protocol.ApiKeys.UNREGISTER_BROKER;
import static org.apache.kafka.common.protocol.ApiKeys.UPDATE_FEATURES;

/** What tools ask a cluster as a whole: brokers, features, access, folders, moves and elections. */
final class Cluster {
    private Cluster() { }

    static void run(Both both) {
        both.topic("log", "configs: []");
        both.every(API_VERSIONS, "a good client", "{clientSoftwareName: 'compare', clientSoftwareVersion: '1.0'}");
        both.every(API_VERSIONS, "a client without a name", "{}");
        both.every(API_VERSIONS, "a client with a wrong name", """
            {clientSoftwareName: 'a b', clientSoftwareVersion: '-'}""");
        both.unserved(API_VERSIONS);
        both.unserved(METADATA);
        both.unserved(FETCH);
        for (int type : new int[] {1, 2, 0}) {
            both.every(DESCRIBE_CLUSTER, "endpoints of type " + type, "{endpointType: " + type + "}");
        }
        both.every(DESCRIBE_CLUSTER, "with operations", "{includeClusterAuthorizedOperations: true}");
        both.every(DESCRIBE_CLUSTER, "with fenced brokers", "{includeFencedBrokers: true}");
        both.every(DESCRIBE_QUORUM, "the metadata", """
            {topics: [{topicName: '__cluster_metadata', partitions: [{partitionIndex: 0}]}]}""");
        both.every(DESCRIBE_QUORUM, "what is not there", """
            {topics: [{topicName: '__cluster_metadata', partitions: [{partitionIndex: 1}]}]}""");
        both.every(DESCRIBE_QUORUM, "another topic", """
            {topics: [{topicName: '$log', partitions: [{partitionIndex: 0}]}]}""");
        both.every(DESCRIBE_QUORUM, "nothing", "{topics: []}");
        both.ask(UNREGISTER_BROKER, "unknown", "{brokerId: 99}");
        both.ask(UNREGISTER_BROKER, "-1", "{brokerId: -1}");
        features(both);
        access(both);
        folders(both);
        reassignments(both);
        elections(both);
    }

    private static void features(Both both) {
        update(both, "none", "");
        update(both, "an unknown one", "{feature: 'x', maxVersionLevel: 1}");
        update(both, "one without a name", "{feature: '', maxVersionLevel: 1}");
        update(both, "too high a level", "{feature: 'transaction.version', maxVersionLevel: 99}");
        update(both, "level -1", "{feature: 'transaction.version', maxVersionLevel: -1}");
        update(both, "level 0 as an upgrade", "{feature: 'transaction.version', maxVersionLevel: 0}");
        update(both, "the present level", "{feature: 'transaction.version', maxVersionLevel: 2}");
        update(both, "one twice",
            "{feature: 'transaction.version', maxVersionLevel: 2}, "
                + "{feature: 'transaction.version', maxVersionLevel: 2}");
        update(both, "a good and a wrong one",
            "{feature: 'transaction.version', maxVersionLevel: 2}, {feature: 'x', maxVersionLevel: 2}");
        // Version 0 cannot only validate: what follows changes nothing anyway.
        both.every(UPDATE_FEATURES, "for good: an unknown one",
            "{featureUpdates: [{feature: 'x', maxVersionLevel: 1}]}");
        both.every(UPDATE_FEATURES, "for good: the present level",
            "{featureUpdates: [{feature: 'transaction.version', maxVersionLevel: 2}]}");
        for (int type = 0; type < 5; type++) {
            update(both, "upgrade type " + type,
                "{feature: 'transaction.version', maxVersionLevel: 1, upgradeType: " + type + "}");
        }
    }

    private static void update(Both both, String what, String updates) {
        both.every(UPDATE_FEATURES, what, "{validateOnly: true, featureUpdates: [" + updates + "]}");
    }

    private static void access(Both both) {
        both.every(DESCRIBE_ACLS, "all",
            "{resourceTypeFilter: 1, patternTypeFilter: 1, operation: 1, permissionType: 1}");
        both.every(DESCRIBE_ACLS, "unknown types", "{resourceTypeFilter: 0, operation: 0, permissionType: 0}");
        both.every(CREATE_ACLS, "one", """
            {creations: [{resourceType: 2, resourceName: 'x', principal: 'User:a', host: '*', operation: 3,
              permissionType: 3}]}""");
        both.every(CREATE_ACLS, "none", "{creations: []}");
        both.every(DELETE_ACLS, "all", """
            {filters: [{resourceTypeFilter: 1, patternTypeFilter: 1, operation: 1, permissionType: 1}]}""");
        both.every(DELETE_ACLS, "none", "{filters: []}");
    }

    private static void folders(Both both) {
        both.produce("log", "values: ['a']");
        both.every(DESCRIBE_LOG_DIRS, "a topic", "{topics: [{topic: '$log', partitions: [0]}]}");
        both.every(DESCRIBE_LOG_DIRS, "what is not there", """
            {topics: [{topic: '$log', partitions: [5, -1]}, {topic: 'nobody-$n', partitions: [0]}]}""");
        both.every(DESCRIBE_LOG_DIRS, "no topics", "{topics: []}");
        both.prepare(DESCRIBE_LOG_DIRS, "{topics: []}").keep("dir", "/results/0/logDir");
        move(both, "to the current directory", "$dir", "$log", 0);
        move(both, "to an unknown directory", "/absent", "$log", 0);
        move(both, "an unknown partition", "$dir", "$log", 9);
        move(both, "an unknown topic", "$dir", "absent", 0);
        both.every(ALTER_REPLICA_LOG_DIRS, "no directories", "{dirs: []}");
    }

    private static void move(Both both, String what, String dir, String topic, int partition) {
        both.every(ALTER_REPLICA_LOG_DIRS, what,
            "{dirs: [{path: '" + dir + "', topics: [{name: '" + topic + "', partitions: [" + partition + "]}]}]}");
    }

    private static void reassignments(Both both) {
        String[] targets = {"null", "[1]", "[]", "[99]", "[1, 1]", "[1, 99]", "[-1]"};
        for (String target : targets) {
            move(both, "to " + target, "$log", 0, target);
        }
        move(both, "an unknown partition", "$log", 5, "[1]");
        move(both, "partition -1", "$log", -1, "[1]");
        move(both, "an unknown topic", "nobody-$n", 0, "[1]");
        move(both, "a topic without a name", "", 0, "[1]");
        both.ask(ALTER_PARTITION_REASSIGNMENTS, "none", "{timeoutMs: 5000, topics: []}");
        both.ask(ALTER_PARTITION_REASSIGNMENTS, "a partition twice", """
            {timeoutMs: 5000, topics: [{name: '$log', partitions: [
              {partitionIndex: 0, replicas: [1]}, {partitionIndex: 0, replicas: [1]}]}]}""");
        both.every(LIST_PARTITION_REASSIGNMENTS, "all", "{timeoutMs: 5000, topics: null}");
        both.every(LIST_PARTITION_REASSIGNMENTS, "of topics", """
            {timeoutMs: 5000, topics: [{name: '$log', partitionIndexes: [0, 5]},
              {name: 'nobody-$n', partitionIndexes: [0]}]}""");
        both.every(LIST_PARTITION_REASSIGNMENTS, "of none", "{timeoutMs: 5000, topics: []}");
    }

    private static void move(Both both, String what, String topic, int partition, String replicas) {
        both.ask(ALTER_PARTITION_REASSIGNMENTS, what, "{timeoutMs: 5000, topics: [{name: '" + topic
            + "', partitions: [{partitionIndex: " + partition + ", replicas: " + replicas + "}]}]}");
    }

    private static void elections(Both both) {
        for (int type = 0; type < 3; type++) {
            both.every(ELECT_LEADERS, "type " + type, """
                {electionType: %d, timeoutMs: 5000, topicPartitions: [{topic: '$log', partitions: [0]}]}"""
                .formatted(type));
        }
        both.every(ELECT_LEADERS, "what is not there", """
            {timeoutMs: 5000, topicPartitions: [{topic: '$log', partitions: [5, -1]},
              {topic: 'nobody-$n', partitions: [0]}]}""");
        both.every(ELECT_LEADERS, "a partition twice", """
            {timeoutMs: 5000, topicPartitions: [{topic: '$log', partitions: [0, 0]}]}""");
        both.every(ELECT_LEADERS, "nothing", "{timeoutMs: 5000, topicPartitions: []}");
        both.every(ELECT_LEADERS, "all", "{timeoutMs: 5000, topicPartitions: null}");
    }
}
