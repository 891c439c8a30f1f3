//! Checks whether a cluster is fit for production. Only Tidelog brokers support this.

use super::Admin;
use crate::boxed;
use crate::error::{Error, ErrorCode, Result};
use bytes::Bytes;
use kafka_protocol::messages::DescribeConfigsRequest;
use kafka_protocol::protocol::Decodable as _;
use tidelog_proto_kafka::cluster_check::{CheckFinding, CheckResponse, RECOVERY_ONLY, TAG};

/// Something that an operator must know before the cluster is used in production.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ClusterFinding {
    /// The name of the check, such as `replicas` or `tls`. Newer brokers may add names.
    pub check: String,
    /// What is wrong, in whole sentences.
    pub problem: String,
    /// What the operator can do about it.
    pub remedy: String,
    /// The affected brokers.
    pub brokers: Vec<i32>,
    /// The affected topics that the user may describe.
    pub topics: Vec<String>,
}

fn finding_of(finding: CheckFinding) -> ClusterFinding {
    ClusterFinding {
        check: finding.check.to_string(),
        problem: finding.problem.to_string(),
        remedy: finding.remedy.to_string(),
        brokers: finding.brokers,
        topics: finding.topics.iter().map(ToString::to_string).collect(),
    }
}

impl Admin {
    /// Checks the cluster's replicas, listeners, disks, clocks and feature levels. A cluster that is
    /// fit for production has no findings.
    ///
    /// # Errors
    /// [`ErrorCode::CLUSTER_AUTHORIZATION_FAILED`] without DescribeConfigs on the cluster, and
    /// [`ErrorCode::UNSUPPORTED_VERSION`] if the controller cannot check the cluster.
    ///
    /// # Cancel safety
    /// This method is cancel safe. It changes nothing.
    #[boxed]
    pub async fn check_cluster(&self) -> Result<Vec<ClusterFinding>> {
        self.request_findings(Bytes::new()).await
    }

    /// The part of [`Admin::check_cluster`] that reports the brokers which are being rebuilt, as
    /// `rebuild`, and the replicas that were lost for good, as `lost`.
    ///
    /// # Errors
    /// [`ErrorCode::CLUSTER_AUTHORIZATION_FAILED`] without Describe on the cluster, and
    /// [`ErrorCode::UNSUPPORTED_VERSION`] if the controller cannot check the cluster.
    ///
    /// # Cancel safety
    /// This method is cancel safe. It changes nothing.
    #[boxed]
    pub async fn check_recovery(&self) -> Result<Vec<ClusterFinding>> {
        self.request_findings(Bytes::from_static(RECOVERY_ONLY))
            .await
    }

    async fn request_findings(&self, scope: Bytes) -> Result<Vec<ClusterFinding>> {
        const OPERATION: &str = "check the cluster";
        let request = DescribeConfigsRequest::default().with_unknown_tagged_field(TAG, scope);
        let findings = self.call_controller(OPERATION, &request, |connection, response| {
            let field = response.unknown_tagged_fields.get(&TAG);
            let field = field.ok_or_else(|| Error::Broker {
                what: OPERATION.to_owned(),
                code: ErrorCode::UNSUPPORTED_VERSION,
                message: Some(
                    "the controller is not Tidelog, or must be upgraded first".to_owned(),
                ),
            })?;
            let response = CheckResponse::decode(&mut field.clone(), 0);
            let response = response.map_err(|error| Error::Malformed {
                address: connection.address().clone(),
                reason: format!("the result of the cluster check: {error}"),
            })?;
            let message = response.error_message.as_deref();
            Error::check(OPERATION, response.error_code, message)?;
            Ok(response.findings)
        });
        Ok(findings.await?.into_iter().map(finding_of).collect())
    }
}
