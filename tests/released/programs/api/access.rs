//! ACLs, users, tokens, access keys and quotas.

use std::collections::BTreeMap;
use std::time::Duration;

use tidelog_client::*;

use super::any;

async fn acls(admin: Admin) -> Result<()> {
    let operations = [
        Operation::All,
        Operation::Read,
        Operation::Write,
        Operation::Create,
        Operation::Delete,
        Operation::Alter,
        Operation::Describe,
        Operation::ClusterAction,
        Operation::DescribeConfigs,
        Operation::AlterConfigs,
        Operation::IdempotentWrite,
        Operation::CreateTokens,
        Operation::DescribeTokens,
        Operation::TwoPhaseCommit,
    ];
    let kinds = [
        ResourceType::Topic,
        ResourceType::Group,
        ResourceType::Cluster,
        ResourceType::TransactionalId,
        ResourceType::DelegationToken,
        ResourceType::User,
    ];
    let _: [i8; 2] = [operations[0].number(), kinds[0].number()];
    let pattern = NamePattern::Prefixed(String::new());
    let _: (&str, bool) = (pattern.name(), pattern.covers("name"));
    let acl: AclBinding = AclBinding::allow(
        "user",
        operations[0],
        kinds[0],
        NamePattern::Literal(String::new()),
    );
    let _: AclBinding = AclBinding::allow_to_cluster("user", operations[0])
        .from_host("host")
        .denied();
    let _: String = acl.to_string();
    let _ = [
        NameFilter::All,
        NameFilter::Is(pattern),
        NameFilter::Covers(String::new()),
    ];
    let value: AclBinding = any();
    let _: ResourceType = value.kind;
    let _: NamePattern = value.names;
    let _: String = value.principal;
    let _: String = value.host;
    let _: Operation = value.operation;
    let _: bool = value.denies;
    let value: AclBindingFilter = any();
    let _: Option<ResourceType> = value.kind;
    let _: NameFilter = value.names;
    let _: Option<String> = value.principal;
    let _: Option<String> = value.host;
    let _: Option<Operation> = value.operation;
    let _: Option<bool> = value.denies;
    let _: Vec<AclBinding> = admin.describe_acls(&AclBindingFilter::default()).await?;
    let _: Vec<AclBinding> = admin.delete_acls(&[AclBindingFilter::from(&acl)]).await?;
    admin.create_acls(&[acl]).await
}

fn operations(entity: QuotaEntity, operation: Operation, kind: ResourceType) {
    let _: Vec<(&'static str, Option<&str>)> = entity.parts().collect();
    let _: &[Operation] = Operation::EVERY;
    let _: Operation = Operation::of(operation.number());
    let _: Option<Operation> = Operation::known(0_i8);
    let _: bool = operation.implies(operation);
    let _: bool = operation.covers(operation, true);
    let _: &[ResourceType] = ResourceType::EVERY;
    let _: ResourceType = ResourceType::of(kind.number());
    let _: Option<ResourceType> = ResourceType::known(0_i8);
    let _: &'static [Operation] = kind.operations();
}

async fn users(admin: Admin) -> Result<()> {
    let _: Vec<ScramUser> = admin.describe_users(any::<Option<&[String]>>()).await?;
    let value: ScramUser = any();
    let _: String = value.name;
    let _: Vec<ScramCredential> = value.credentials;
    let value: ScramCredential = any();
    let _: ScramHash = value.hash;
    let _: u32 = value.iterations;
    let credential = ScramCredential::new(ScramHash::Sha256).with_iterations(4096_u32);
    admin.set_password("user", "password", credential).await?;
    admin.delete_password("user", ScramHash::Sha256).await
}

async fn credentials(admin: Admin) -> Result<()> {
    let _: (AccessKey, String) = admin.create_access_key("user").await?;
    let keys: Vec<AccessKey> = admin.list_access_keys().await?;
    let () = admin.import_access_keys(&keys).await?;
    let () = admin.delete_access_key("id").await?;
    let value: AccessKey = any();
    let _: String = value.id;
    let _: String = value.user;
    let _: i64 = value.created_ms;
    let value: ExportedCredential = any();
    let _: String = value.user;
    let _: ScramCredential = value.credential;
    let _: Vec<u8> = value.salt;
    let _: Vec<u8> = value.stored_key;
    let _: Vec<u8> = value.server_key;
    let exported: Vec<ExportedCredential> = admin.export_credentials().await?;
    admin.import_credentials(&exported).await
}

async fn delegation_tokens(admin: Admin) -> Result<()> {
    let token: DelegationToken = admin
        .create_delegation_token(&NewDelegationToken::default())
        .await?;
    let _: Sasl = token.sasl();
    let value: NewDelegationToken = any();
    let _: Option<String> = value.owner;
    let _: Vec<String> = value.renewers;
    let _: Option<Duration> = value.max_lifetime;
    let value: DelegationToken = any();
    let _: String = value.id;
    let _: Vec<u8> = value.hmac;
    let _: String = value.owner;
    let _: String = value.requester;
    let _: Vec<String> = value.renewers;
    let _: i64 = value.issued_ms;
    let _: i64 = value.expires_ms;
    let _: i64 = value.ends_ms;
    let _: Vec<DelegationToken> = admin
        .describe_delegation_tokens(any::<Option<&[String]>>())
        .await?;
    let _: i64 = admin
        .renew_delegation_token(b"hmac", Some(Duration::ZERO))
        .await?;
    let _: i64 = admin
        .expire_delegation_token(b"hmac", Some(Duration::ZERO))
        .await?;
    Ok(())
}

async fn quotas(admin: Admin) -> Result<()> {
    let entity: QuotaEntity = QuotaEntity::default()
        .with_user(QuotaName::Of(String::new()))
        .with_client_id(QuotaName::Default)
        .with_ip(QuotaName::Default);
    let _: String = entity.to_string();
    let _: Vec<Quota> = admin.describe_quotas(&entity).await?;
    let value: Quota = any();
    let _: QuotaEntity = value.entity;
    let _: BTreeMap<String, f64> = value.limits;
    let value: QuotaEntity = any();
    let _: Option<QuotaName> = value.user;
    let _: Option<QuotaName> = value.client_id;
    let _: Option<QuotaName> = value.ip;
    admin
        .alter_quotas(&entity, any::<&[(String, Option<f64>)]>(), false)
        .await
}
