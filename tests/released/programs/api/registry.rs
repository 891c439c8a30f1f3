//! The schema registry and the serializers.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use serde_json::{Map, Value};
use tidelog_client::schemas::{self, codes, limits, wire};
use tidelog_client::schemas::{
    Allowance, CodecError, Compatibility, CompatibilityCheck, Config, Credentials, DecodeError,
    Decoded, Definition, Deleted, Dependency, Deserializer, Format, Guid, Incompatibility, Method,
    Mode, Part, Reference, Registry, RegistryConfig, RegistryUrl, Request, Response, Schema,
    SchemaError, SchemaId, Serializer, SubjectVersion, Transport, Version,
};
use tidelog_client::*;

use super::any;

struct Custom;

impl Transport for Custom {
    fn send(&self, request: Request) -> BoxFuture<'_, schemas::Result<Response>> {
        let _: (Method, String, Bytes) = (request.method, request.path, request.body);
        let _: &'static str = [Method::Get, Method::Post, Method::Put, Method::Delete][0].as_str();
        Box::pin(async {
            Ok(Response {
                status: 200_u16,
                body: Bytes::new(),
            })
        })
    }
}

fn registry_configuration() -> schemas::Result<()> {
    let _: Credentials = Credentials::bearer("token");
    let _: Option<Credentials> = Credentials::from_sasl(any::<&Sasl>());
    let config: RegistryConfig = RegistryConfig::new("urls")?
        .with_credentials(Credentials::basic("user", "password"))
        .with_ca_file("path")
        .with_authorities("pem")
        .with_request_timeout(Duration::ZERO)
        .with_retry(any::<RetryPolicy>());
    let url: &RegistryUrl = &config.urls()[0];
    let _: (&str, String) = (url.host(), url.to_string());
    let _: [bool; 3] = [url.is_encrypted(), url.is_loopback(), url.has_credentials()];
    let _: [Registry; 2] = [Registry::new(config), Registry::with_transport(Custom)];
    Ok(())
}

async fn subjects(registry: Registry) -> schemas::Result<()> {
    let reference = Reference {
        name: String::new(),
        subject: String::new(),
        version: 1_i32,
    };
    let definition: Definition = Definition::new(Format::Avro, "text").with_reference(reference);
    let _: Vec<String> = registry.formats().await?;
    let _: Definition = registry.definition(SchemaId::Id(1_i32)).await?;
    let _: Vec<(String, i32)> = registry.versions_with_id(1_i32).await?;
    let _: Vec<String> = registry.subjects(Deleted::Exclude).await?;
    let _: Vec<i32> = registry.versions("subject", Deleted::Include).await?;
    let version: SubjectVersion = registry
        .version("subject", Version::Latest, Deleted::Exclude)
        .await?;
    let _: Vec<i32> = registry
        .referenced_by("subject", Version::Number(1_i32))
        .await?;
    let _: i32 = registry.register("subject", &definition, true).await?;
    let _: i32 = registry.import(&version).await?;
    let _: Option<SubjectVersion> = registry.look_up("subject", &definition, true).await?;
    let _: CompatibilityCheck = registry
        .check("subject", Some(Version::Latest), &definition, true)
        .await?;
    let _: Vec<i32> = registry.delete_subject("subject", true).await?;
    let () = registry.delete_version("subject", 1_i32, true).await?;
    let _: Arc<Schema> = registry.schema(SchemaId::Guid(Guid([0_u8; 16]))).await?;
    let _: Schema = registry.parse(&definition).await?;
    let value: Definition = any();
    let _: Format = value.format;
    let _: String = value.text;
    let _: Vec<Reference> = value.references;
    let _: Option<Value> = value.metadata;
    let _: Option<Value> = value.rule_set;
    let value: SubjectVersion = any();
    let _: String = value.subject;
    let _: i32 = value.version;
    let _: i32 = value.id;
    let _: Option<Guid> = value.guid;
    let _: Definition = value.definition;
    let value: CompatibilityCheck = any();
    let _: bool = value.is_compatible;
    let _: Vec<String> = value.messages;
    Ok(())
}

async fn ids(registry: schemas::Registry) -> std::result::Result<(), schemas::Error> {
    let _: Option<i32> = registry.max_id(0_i32).await?;
    Ok(())
}

async fn registry_settings(registry: Registry) -> schemas::Result<()> {
    let _: Option<Config> = registry.config(Some("subject")).await?;
    let () = registry.set_config(None, &Config::default()).await?;
    let () = registry.delete_config(None).await?;
    let _: Option<Mode> = registry.mode(None).await?;
    let () = registry
        .set_mode(None, "IMPORT".parse::<Mode>()?, true)
        .await?;
    let () = registry.delete_mode("subject").await?;
    let value: Config = any();
    let _: Option<Compatibility> = value.compatibility;
    let _: Option<bool> = value.normalize;
    let _: Map<String, Value> = value.other;
    let _ = [
        Compatibility::None,
        Compatibility::Backward,
        Compatibility::BackwardTransitive,
        Compatibility::Forward,
        Compatibility::ForwardTransitive,
        Compatibility::Full,
        Compatibility::FullTransitive,
        "FULL".parse()?,
    ];
    let _ = [
        Mode::ReadWrite,
        Mode::ReadOnly,
        Mode::ReadOnlyOverride,
        Mode::Import,
        Mode::Forward,
    ];
    let _: [&'static str; 2] = [Compatibility::ALL[0].as_str(), Mode::ALL[0].as_str()];
    Ok(())
}

async fn serializers(registry: Registry, definition: Definition) -> schemas::Result<()> {
    let _: Serializer = Serializer::new(&registry, "subject", Version::Latest).await?;
    let _: Serializer = Serializer::register(&registry, "subject", &definition).await?;
    let serializer: Serializer = Serializer::with_id(&registry, 1_i32)
        .await?
        .with_message("name");
    let _: (i32, &Schema) = (serializer.id(), serializer.schema());
    let _: Bytes = serializer.serialize("value")?;
    let _: Bytes = serializer.serialize_json("json")?;
    Ok(())
}

async fn deserializers(registry: Registry, headers: &[Header]) -> schemas::Result<(), DecodeError> {
    let deserializer: Deserializer = Deserializer::new(registry);
    let decoded: Decoded = deserializer.to_json(Part::Key, b"payload", headers).await?;
    let _: Value = deserializer
        .deserialize(Part::Value, b"payload", headers)
        .await?;
    let _: Arc<Schema> = deserializer.schema(decoded.id).await?;
    let _: String = decoded.json;
    let _: &'static str = Part::Key.header();
    let _: Option<(SchemaId, Cow<'_, [u8]>)> = Part::Key.locate(b"payload", headers);
    Ok(())
}

fn parsed_schemas() -> schemas::Result<()> {
    let dependencies = [Dependency {
        name: "name",
        text: "text",
    }];
    let schema: Schema = Schema::parse(Format::Protobuf, "text", &dependencies)?;
    let writer: Schema = Schema::parse_registered(Format::Json, "text", &dependencies)?;
    let _: &'static str = schema.format().as_str();
    let _: Format = "AVRO".parse::<Format>()?;
    let _: [String; 3] = [schema.text(), schema.normalized_text(), schema.identity()];
    let _: Option<String> = schema.formatted("format");
    let _: Vec<String> = schema.record_names();
    let _: Vec<Incompatibility> = schema.check_reads(&writer)?;
    let _: String = schema.decode(b"body")?;
    let _: Vec<u8> = schema.encode("json", Some("message"))?;
    let value: Incompatibility = any();
    let _: &'static str = value.kind;
    let _: String = value.path;
    let _: String = value.reason;
    let _: Option<Guid> = Guid::parse("text");
    let _: [&str; 2] = [wire::KEY_HEADER, wire::VALUE_HEADER];
    let _: Option<(SchemaId, &[u8])> = wire::split(b"payload");
    let _: Option<(SchemaId, Cow<'_, [u8]>)> = wire::locate(b"payload", None);
    let _: Vec<u8> = wire::frame(1_i32, b"body");
    let _: [usize; 7] = [
        limits::SCHEMA_BYTES_MAX,
        limits::DEPENDENCIES_MAX,
        limits::TOTAL_BYTES_MAX,
        limits::DEPTH_MAX,
        limits::JSON_BYTES_MAX,
        limits::COMPARISONS_MAX,
        limits::INCOMPATIBILITIES_MAX,
    ];
    Ok(())
}

fn encodings(schema: Schema, serializer: Serializer) {
    let mut allowance: Allowance = Allowance::default();
    let _: Allowance = Allowance::none();
    let _: schemas::Result<Bytes> = serializer.serialize_json_within("{}", &mut allowance);
    let _: std::result::Result<(), CodecError> = schema.check_binary(b"");
    let _: std::result::Result<(), CodecError> = schema.check_json("{}");
    let _: std::result::Result<Vec<u8>, CodecError> =
        schema.encode_within("{}", Some("Message"), &mut allowance);
}

fn registry_errors(error: schemas::Error) {
    let _: (Option<u32>, Option<u16>) = (error.code(), error.status());
    let _: [bool; 2] = [error.is_not_found(), error.is_transient()];
    if let schemas::Error::Rejected {
        status,
        code,
        message,
    } = error
    {
        let _: (u16, u32, String) = (status, code, message);
    }
    let _ = [
        schemas::Error::Config(String::new()),
        schemas::Error::unreachable(String::new(), None),
        schemas::Error::InvalidResponse(String::new()),
        schemas::Error::Schema(SchemaError::Invalid(String::new())),
        schemas::Error::Schema(SchemaError::TooLarge(String::new())),
        schemas::Error::Codec(CodecError(String::new())),
    ];
    let _ = [
        DecodeError::NoSchemaId,
        DecodeError::UnknownSchema(any::<SchemaId>()),
        DecodeError::InvalidSchema(any::<SchemaId>(), any::<SchemaError>()),
        DecodeError::Registry(any::<SchemaId>(), any::<schemas::Error>()),
        DecodeError::Mismatch(any::<SchemaId>(), any::<CodecError>()),
    ];
    let _: [u32; 10] = [
        codes::SUBJECT_NOT_FOUND,
        codes::VERSION_NOT_FOUND,
        codes::SCHEMA_NOT_FOUND,
        codes::SUBJECT_SOFT_DELETED,
        codes::VERSION_SOFT_DELETED,
        codes::CONFIG_NOT_FOUND,
        codes::MODE_NOT_FOUND,
        codes::INVALID_SCHEMA,
        codes::NOT_PERMITTED,
        codes::REFERENCED,
    ];
}
