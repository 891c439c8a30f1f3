//! APIs for SASL, ACLs, SCRAM credentials, delegation tokens and quotas.

mod access_keys;
mod acls;
mod alter_client_quotas;
mod alter_user_scram_credentials;
mod create_acls;
mod create_delegation_token;
mod delegation_tokens;
mod delete_acls;
mod describe_acls;
mod describe_client_quotas;
mod describe_delegation_token;
mod describe_user_scram_credentials;
mod expire_delegation_token;
mod quota_entities;
mod renew_delegation_token;
mod sasl_authenticate;
mod sasl_handshake;

use super::table::apis;
use kafka_protocol::messages::*;

apis! {
    SaslHandshakeRequest, 1, sasl_handshake, [];
    DescribeAclsRequest, 3, describe_acls, [Describe Cluster];
    CreateAclsRequest, 3, create_acls, [Alter Cluster];
    DeleteAclsRequest, 3, delete_acls, [Alter Cluster];
    SaslAuthenticateRequest, 2, sasl_authenticate, [];
    CreateDelegationTokenRequest, 3, create_delegation_token, [CreateTokens User];
    RenewDelegationTokenRequest, 2, renew_delegation_token, [];
    ExpireDelegationTokenRequest, 2, expire_delegation_token, [];
    DescribeDelegationTokenRequest, 3, describe_delegation_token,
        [Describe DelegationToken, DescribeTokens User];
    DescribeClientQuotasRequest, 1, describe_client_quotas, [DescribeConfigs Cluster];
    AlterClientQuotasRequest, 1, alter_client_quotas, [AlterConfigs Cluster];
    DescribeUserScramCredentialsRequest, 0, describe_user_scram_credentials, [Describe Cluster];
    AlterUserScramCredentialsRequest, 0, alter_user_scram_credentials, [Alter Cluster];
}
