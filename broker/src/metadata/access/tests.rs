use super::quotas::{AlterQuotas, Entity, Whose};
use super::rules::AlterRules;
use super::tokens::{AlterTokens, Renewal};
use super::users::{AlterUsers, Credential, ScramHash};
use super::*;
use crate::acl::{Operation, Pattern, ResourceType, Rule};
use crate::metadata::MetadataImage;
use crate::metadata::command::{Command, Envelope, Refusal, Reply, Snapshot};
use crate::metadata::machine::apply;
use crate::metadata::version::{FIRST_WITH_ACCESS, METADATA_VERSION};

fn image() -> MetadataImage {
    let version = FIRST_WITH_ACCESS as i16;
    MetadataImage {
        features: [(METADATA_VERSION.to_owned(), version)].into(),
        ..Default::default()
    }
}

fn credential(user: &str, salt: Option<u8>) -> CredentialRecord {
    CredentialRecord {
        user: user.to_owned(),
        hash: ScramHash::Sha256 as i32,
        credential: salt.map(|salt| Credential {
            salt: vec![salt],
            iterations: 4096,
            ..Credential::default()
        }),
    }
}

fn alter_users(image: &mut MetadataImage, changes: &[CredentialRecord], first: bool) -> Reply {
    let command = AlterUsers {
        changes: changes.to_vec(),
        first,
    };
    apply(image, Envelope::of(Command::AlterUsers(command)))
}

fn refusals(reply: &Reply) -> Vec<Refusal> {
    reply.outcomes.iter().map(|o| o.refusal()).collect()
}

#[test]
fn users_come_and_go_one_by_one() {
    let mut image = image();
    let changes = [credential("ann", Some(1)), credential("bob", None)];
    let reply = alter_users(&mut image, &changes, false);
    assert_eq!(refusals(&reply), [Refusal::None, Refusal::UnknownResource]);
    alter_users(&mut image, &[credential("eve", Some(2))], true);
    assert_eq!(image.access.users.keys().collect::<Vec<_>>(), ["ann"]);
    assert_eq!(Snapshot::of(&image).image(), image);
    alter_users(&mut image, &[credential("ann", None)], false);
    assert!(image.access.users.is_empty());
    let mut image = Snapshot::of(&image).image();
    alter_users(&mut image, &[credential("ann", Some(1))], true);
    assert!(
        image.access.users.is_empty(),
        "a removed user is not bootstrapped again"
    );
}

#[test]
fn rules_quotas_and_tokens_outlast_a_snapshot() {
    let mut image = image();
    let rule = Rule {
        resource: ResourceType::Topic,
        pattern: Pattern::Prefixed("a-".to_owned()),
        principal: "User:ann".to_owned(),
        host: "*".to_owned(),
        operation: Operation::Read,
        denies: true,
    };
    let record = RuleRecord::of(&rule);
    let rules = |add: &[&RuleRecord], remove: &[&RuleRecord]| {
        let cloned = |all: &[&RuleRecord]| all.iter().map(|r| (*r).clone()).collect();
        Command::AlterRules(AlterRules {
            add: cloned(add),
            remove: cloned(remove),
        })
    };
    apply(&mut image, Envelope::of(rules(&[&record, &record], &[])));
    assert_eq!(image.access.rules.len(), 1);

    let entity = Entity {
        user: Some(Whose::Default),
        client: Some(Whose::Of("c".to_owned())),
        address: None,
    };
    let quota = |limit| {
        let changes = vec![QuotaRecord::new(&entity, "producer_byte_rate", limit)];
        Envelope::of(Command::AlterQuotas(AlterQuotas { changes }))
    };
    apply(&mut image, quota(Some(0.5)));
    let token = TokenRecord {
        id: "t".to_owned(),
        ..Default::default()
    };
    let tokens = AlterTokens {
        add: vec![token],
        ..Default::default()
    };
    apply(&mut image, Envelope::of(Command::AlterTokens(tokens)));
    assert_eq!(Snapshot::of(&image).image(), image);
    assert_eq!(image.access.quotas[&entity]["producer_byte_rate"], 0.5);

    let reply = apply(&mut image, Envelope::of(rules(&[], &[&record, &record])));
    assert_eq!(refusals(&reply), [Refusal::None, Refusal::UnknownResource]);
    apply(&mut image, quota(None));
    let tokens = AlterTokens {
        remove: vec!["t".to_owned()],
        ..Default::default()
    };
    apply(&mut image, Envelope::of(Command::AlterTokens(tokens)));
    assert_eq!(image.access, Access::default());
}

#[test]
fn a_token_that_is_gone_is_not_renewed() {
    let mut image = image();
    let mut alter = |command| {
        let reply = apply(&mut image, Envelope::of(Command::AlterTokens(command)));
        let tokens = image.access.tokens.values();
        let left: Vec<_> = tokens.map(|t| (t.id.clone(), t.expires_at)).collect();
        (refusals(&reply), left)
    };
    let token = |id: &str, expires_at| TokenRecord {
        id: id.to_owned(),
        expires_at,
        ..Default::default()
    };
    let renew = |id: &str, expires_at| Renewal {
        id: id.to_owned(),
        expires_at,
    };
    alter(AlterTokens {
        add: vec![token("a", 5), token("b", 6), token("c", 5)],
        ..Default::default()
    });
    let (outcomes, left) = alter(AlterTokens {
        remove: vec!["b".to_owned()],
        renew: vec![renew("b", 9), renew("c", 7)],
        ..Default::default()
    });
    let gone = Refusal::UnknownResource;
    assert_eq!(outcomes, [Refusal::None, gone, Refusal::None]);
    assert_eq!(left, [("a".to_owned(), 5), ("c".to_owned(), 7)]);
    let (_, left) = alter(AlterTokens {
        remove_expired_by: Some(5),
        ..Default::default()
    });
    assert_eq!(left, [("c".to_owned(), 7)]);
}
