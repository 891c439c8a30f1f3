//! `tidelog schema`, and the options of other commands that use a schema registry.

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use std::fs;
use std::process::{Command, Output};
use tempfile::TempDir;
use tidelog_client::schemas::{Definition, Deleted, Format, Registry, RegistryConfig, Version};
use tidelog_tests::Cluster;
use tidelog_tests::cluster::{binary, free_port};

use super::access_commands::{failed, succeeded};

const MONEY: &str = r#"{"type":"record","name":"Money","fields":[{"name":"cents","type":"int"}]}"#;
const ORDER: &str =
    r#"{"type":"record","name":"Order","fields":[{"name":"price","type":"Money"}]}"#;
const MONEY_PROTO: &str = "syntax = \"proto3\";\nmessage Money { int32 cents = 1; }\n";
const ORDER_PROTO: &str = "syntax = \"proto3\";\nimport \"money.proto\";\n\
                           message Key { string id = 1; }\nmessage Order { Money price = 1; }\n";
const PRICE: &str = r#"{"price":{"cents":5}}"#;

/// One broker with a registry, and a directory with schema files.
struct Fixture {
    cluster: Cluster,
    url: String,
    dir: TempDir,
}

impl Fixture {
    async fn start() -> Result<Fixture> {
        let cluster = crate::registry::cluster(1).await?;
        let fixture = Fixture {
            url: format!("http://{}", cluster.broker(1).http),
            cluster,
            dir: TempDir::new()?,
        };
        for (name, text) in [
            ("money.avsc", MONEY),
            ("order.avsc", ORDER),
            ("money.proto", MONEY_PROTO),
            ("order.proto", ORDER_PROTO),
            ("order.json", r#"{"type":"object"}"#),
        ] {
            fixture.save(name, text)?;
        }
        Ok(fixture)
    }

    fn save(&self, name: &str, contents: impl AsRef<[u8]>) -> Result<()> {
        Ok(fs::write(self.dir.path().join(name), contents)?)
    }

    /// Runs a command line whose arguments are separated by spaces.
    fn output(&self, line: &str, input: impl AsRef<[u8]>) -> Result<Output> {
        self.save("input", input)?;
        let output = Command::new(binary()?)
            .args(line.split(' '))
            .current_dir(&self.dir)
            .env("TIDELOG_BOOTSTRAP", self.cluster.bootstrap())
            .env("TIDELOG_REGISTRY", &self.url)
            .env("TIDELOG_PROFILES", "profiles.toml")
            .env_remove("TIDELOG_PROFILE")
            .stdin(fs::File::open(self.dir.path().join("input"))?)
            .output();
        Ok(output?)
    }

    fn pipe(&self, line: &str, input: impl AsRef<[u8]>) -> Result<String> {
        succeeded(&[line], self.output(line, input)?)
    }

    fn run(&self, line: &str) -> Result<String> {
        self.pipe(line, "")
    }

    fn json(&self, line: &str) -> Result<Value> {
        Ok(serde_json::from_str(&self.run(&format!("{line} --json"))?)?)
    }

    fn prints(&self, line: &str, expected: &str) -> Result<()> {
        let printed = self.run(line)?;
        ensure!(printed.trim_end() == expected, "{line}: {printed}");
        Ok(())
    }

    /// Expects an error with this text, and returns the standard output.
    fn fails(&self, line: &str, input: &str, expected: &str) -> Result<String> {
        let output = self.output(line, input)?;
        let printed = String::from_utf8_lossy(&output.stdout).into_owned();
        let error = failed(&[line], output)?;
        ensure!(error.contains(expected), "{line}: {error}");
        Ok(printed)
    }

    fn register_orders(&self) -> Result<()> {
        for arguments in [
            "money money.avsc",
            "avro order.avsc --reference Money=money:1",
            "a/money.proto money.proto",
            "proto order.proto --reference money.proto=a/money.proto:1",
            "json order.json",
        ] {
            self.run(&format!("schema register {arguments}"))?;
        }
        Ok(())
    }
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn all_formats_round_trip_with_references() -> Result<()> {
    let fixture = Fixture::start().await?;
    fixture.register_orders()?;
    fixture.run("topic create orders")?;
    for options in ["avro", "proto:1 --message Order", "json:latest"] {
        let line = format!("produce orders --schema {options}");
        fixture.pipe(&line, format!("\u{feff}{PRICE}\r\n\r\n"))?;
    }
    fixture.run("produce orders plain")?;
    fixture.prints(
        "consume orders --decode",
        &[PRICE, PRICE, PRICE, "plain"].join("\n"),
    )?;
    fixture.prints("consume orders -n 1", "\0\0\0\0\x02")?;

    // The output of `consume` is valid input, here for another format.
    let keyed = format!("{{\"id\":\"a\"}}|{PRICE}");
    fixture.pipe("produce keyed -K | --key-schema proto --schema avro", keyed)?;
    let printed = fixture.run("consume keyed --decode --json")?;
    let copy = "produce copy --input json --key-schema json --schema proto --message Order";
    fixture.fails("produce copy --input json", &printed, "add --key-schema")?;
    fixture.pipe(copy, &printed)?;
    let record = fixture.json("consume copy --decode")?;
    let ids = [&record["key_schema_id"], &record["value_schema_id"]];
    ensure!(
        ids == [5, 4] && record["key"] == json!({"id": "a"}),
        "{record}"
    );
    ensure!(
        record["value"] == json!({"price": {"cents": 5}}),
        "{record}"
    );
    let record = fixture.json("consume copy --decode=value")?;
    ensure!(
        record["key"].is_string() && record["value"].is_object(),
        "{record}"
    );

    let input = format!("{PRICE}\n{}\n", PRICE.replace('5', "true"));
    for expected in ["line 2: invalid value", "cents", "--skip-lines 1"] {
        fixture.fails("produce orders --schema avro", &input, expected)?;
    }
    fixture.fails("produce orders --schema avor", "", "did you mean \"avro\"?")?;
    fixture.fails(
        "produce orders --schema avro --message A",
        "",
        "only Protobuf",
    )?;
    Ok(())
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn subjects_are_registered_checked_configured_and_deleted() -> Result<()> {
    let fixture = Fixture::start().await?;
    fixture.prints(
        "schema register money money.avsc",
        "registered money version 1 with id 1",
    )?;
    let windows = format!("\u{feff}{}", MONEY.replace(',', ",\r\n"));
    let utf16: Vec<u8> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let again = fixture.pipe("schema register money --type avro", utf16)?;
    ensure!(
        again.contains("already registered as money version 1"),
        "{again}"
    );
    fixture.prints("schema get money", MONEY)?;
    let guid = fixture.json("schema get money:1 --long")?["guid"].take();
    fixture.prints(
        &format!("schema get --id {}", guid.as_str().context("no GUID")?),
        MONEY,
    )?;
    ensure!(fixture.json("schema get --id 1 --long")?["versions"] == json!(["money:1"]));

    let renamed = MONEY.replace("cents", "pence");
    let reasons = fixture.fails(
        "schema check money --type avro",
        &renamed,
        "is incompatible",
    )?;
    ensure!(reasons.contains("pence"), "{reasons}");
    fixture.fails("schema register money - --type avro", &renamed, "pence")?;
    fixture.prints("schema check money:1 money.avsc", "compatible")?;
    ensure!(fixture.json("schema config money --compatibility none")?["compatibility"] == "NONE");
    fixture.pipe("schema register money --type avro", &renamed)?;
    ensure!(fixture.json("schema config money --delete")?["compatibility"] == "BACKWARD");
    fixture.prints(
        "schema mode money --set readonly",
        "mode = READONLY  (subject)",
    )?;
    fixture.fails("schema delete money:1", "", "42205")?;
    fixture.prints("schema mode money --delete", "mode = READWRITE  (global)")?;

    fixture.prints("schema delete money:latest", "deleted money version 2")?;
    ensure!(fixture.json("schema list m*")?["version"] == 1);
    fixture.prints("complete-words bash -- tidelog\tschema\tget\tm", "money")?;
    ensure!(fixture.json("schema delete money --permanent")?["deleted"] == false);
    ensure!(
        fixture
            .run("schema list --versions --deleted")?
            .lines()
            .count()
            == 3
    );
    fixture.run("schema delete money --permanent --execute")?;
    fixture.prints("schema list --deleted --json", "")?;

    fixture.save("money.json", MONEY)?;
    let huge = " ".repeat(2 << 20);
    for (arguments, input, expected) in [
        ("register a", MONEY, "add --type"),
        ("register a money.json", "", "add --type avro"),
        ("register a none.avsc", "", "read none.avsc"),
        ("register a --type avro", "{", "42201"),
        ("register a --type avro", &huge, "exceeds the limit"),
        (
            "register a order.avsc --reference Money=money:1",
            "",
            "money",
        ),
        ("register :.test:a money.avsc", "", "42208"),
        ("get money", "", "does not exist"),
        ("list --registry ann:pw@a", "", "URL \"a\": must start"),
    ] {
        fixture.fails(&format!("schema {arguments}"), input, expected)?;
    }
    Ok(())
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn no_record_is_lost_when_decoding_fails() -> Result<()> {
    let fixture = Fixture::start().await?;
    fixture.run("schema register money money.avsc")?;
    fixture.run("topic create jobs")?;
    fixture.run("group alter workers --config share.auto.offset.reset=earliest")?;
    fixture.pipe(
        "produce jobs --raw",
        "plain\n\0\0\0\0\x01\x02\n\0\0\0\0\x07x\n\0\0\0\0\x01",
    )?;
    let rest = "{\"cents\":1}\n\0\0\0\0\x07x\n\0\0\0\0\x01\n";
    for expected in [
        "value at offset 2 of jobs-0: schema 7 is not",
        "2 keys or values",
    ] {
        let printed = fixture.fails("consume jobs --decode", "", expected)?;
        ensure!(printed == format!("plain\n{rest}"), "{printed:?}");
    }

    // The commands stop at the first record whose schema they cannot fetch.
    let no_registry = format!("--registry {}/elsewhere", fixture.url);
    let take = "queue take workers --topic jobs -n";
    let printed = fixture.fails(&format!("{take} 4 --decode {no_registry}"), "", "offset 1")?;
    ensure!(printed == "plain\n", "{printed:?}");
    fixture.prints("queue peek workers -n 1 --decode", "{\"cents\":1}")?;
    let printed = fixture.fails(&format!("{take} 3 --decode"), "", "2 keys or values")?;
    ensure!(printed == rest, "{printed:?}");
    fixture.run("group reset-offsets readers --topic jobs --to earliest --execute")?;
    fixture.fails(
        &format!("consume jobs -g readers --decode {no_registry}"),
        "",
        "offset 1",
    )?;
    let described = fixture.run("group describe readers")?;
    ensure!(described.contains("\nlag       3\n"), "{described}");

    // A profile's registry has a dead broker as its first address.
    let urls = format!("http://127.0.0.1:{},{}", free_port()?, fixture.url);
    fixture.save("client.properties", format!("schema.registry.url={urls}"))?;
    let bootstrap = fixture.cluster.bootstrap();
    fixture.run(&format!(
        "profile add p -b {bootstrap} --command-config client.properties"
    ))?;
    ensure!(fixture.json("profile show p")?["registry"] == urls);
    fixture.prints(
        "consume jobs --profile p --decode -o 1 -n 1",
        "{\"cents\":1}",
    )
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_registry_is_copied_with_its_ids_and_settings() -> Result<()> {
    let (source, target) = tokio::try_join!(Fixture::start(), Fixture::start())?;
    source.register_orders()?;
    let client = |fixture: &Fixture| RegistryConfig::new(&fixture.url).map(Registry::new);
    let mut tagged = Definition::new(Format::Avro, "\"int\"");
    tagged.metadata = Some(json!({"properties": {"owner": "ann"}}));
    client(&source)?.register("tagged", &tagged, false).await?;
    for line in [
        "delete avro",
        "delete money",
        "config --compatibility FULL",
        "config json --compatibility NONE --validate-new-schemas false",
        "mode json --set READONLY",
    ] {
        source.run(&format!("schema {line}"))?;
    }
    let copy = format!("schema copy --from {}", source.url);
    let list = "schema list --versions --deleted";
    ensure!(target.json(&format!("{copy} --dry-run"))?["copied"] == 6);
    target.prints("schema list --json", "")?;
    let copied = target.json(&copy)?;
    ensure!(
        copied["copied"] == 6 && copied["soft_deleted"] == 2,
        "{copied}"
    );
    for line in [
        list,
        "schema config",
        "schema config json",
        "schema mode",
        "schema mode json",
    ] {
        target.prints(line, source.run(line)?.trim_end())?;
    }
    ensure!(target.json("schema config json")?["validate_new_schemas"] == false);
    let copied = client(&target)?
        .version("tagged", Version::Latest, Deleted::Exclude)
        .await?;
    ensure!(copied.definition == tagged, "{copied:?}");

    // The second run adds to a subject that is read-only in the target.
    source.run("schema mode json --delete")?;
    source.pipe("schema register json --type json", r#"{"type":"array"}"#)?;
    source.run("schema delete tagged")?;
    let copied = target.json(&copy)?;
    ensure!(
        copied["copied"] == 1 && copied["soft_deleted"] == 1,
        "{copied}"
    );
    target.prints(list, source.run(list)?.trim_end())?;
    target.prints("schema mode json", "mode = READONLY  (subject)")?;

    source.pipe("schema register a --type avro", "\"long\"")?;
    target.pipe("schema register b --type avro", "\"string\"")?;
    target.fails(
        &copy,
        "",
        "id 8 is \"a\" version 1 in the source, but another schema",
    )?;
    target.prints("schema mode", "mode = READWRITE  (global)")
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_copy_does_not_reuse_the_ids_that_the_source_has_deleted() -> Result<()> {
    let (source, target) = tokio::try_join!(Fixture::start(), Fixture::start())?;
    let client = |fixture: &Fixture| RegistryConfig::new(&fixture.url).map(Registry::new);
    let (from, to) = (client(&source)?, client(&target)?);
    let avro = |text: &str| Definition::new(Format::Avro, text);
    from.register("kept", &avro("\"int\""), false).await?;
    let deleted = from.register("gone", &avro("\"long\""), false).await?;
    for permanent in [false, true] {
        from.delete_subject("gone", permanent).await?;
    }
    target.run(&format!("schema copy --from {}", source.url))?;
    ensure!(to.subjects(Deleted::Include).await? == ["kept"]);
    ensure!(to.register("new", &avro("\"string\""), false).await? > deleted);
    Ok(())
}
