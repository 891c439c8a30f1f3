//! APIs for the configs of topics, brokers, groups and client metrics subscriptions.

mod alter_configs;
mod authorization;
mod broker_loggers;
mod describe_configs;
mod incremental_alter_configs;
mod list_config_resources;

use super::table::apis;
use kafka_protocol::messages::*;

apis! {
    DescribeConfigsRequest, 4, describe_configs::try_handle, [DescribeConfigs Topic, DescribeConfigs Group, DescribeConfigs Cluster, Describe Topic, Read Topic, Delete Topic, Describe Cluster, Alter Cluster];
    AlterConfigsRequest, 2, alter_configs, [AlterConfigs Topic, AlterConfigs Group, AlterConfigs Cluster];
    IncrementalAlterConfigsRequest, 1, incremental_alter_configs, [AlterConfigs Topic, AlterConfigs Group, AlterConfigs Cluster, Delete Topic, Alter Cluster];
    ListConfigResourcesRequest, 1, list_config_resources, [DescribeConfigs Cluster];
}
