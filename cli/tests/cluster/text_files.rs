//! Input files with a byte order mark, UTF-16 encoding or other line endings.

use anyhow::{Context, Result, ensure};
use std::path::Path;
use tempfile::TempDir;
use tidelog_test_certificates::TestCa;
use tidelog_tests::cluster::binary;
use tidelog_tests::{Cluster, ClusterOptions, dev};

/// Saves `text` with a byte order mark and CRLF, and returns the path.
fn save(dir: &TempDir, name: &str, text: &str, is_utf16: bool) -> Result<String> {
    let text = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    let bytes = match is_utf16 {
        true => text.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        false => text.into_bytes(),
    };
    let path = dir.path().join(name);
    std::fs::write(&path, bytes)?;
    Ok(path.to_str().context("path is not UTF-8")?.to_owned())
}

async fn one_broker() -> Result<Cluster> {
    Cluster::start_with(ClusterOptions {
        brokers: 1,
        ..ClusterOptions::default()
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn every_line_of_an_offsets_file_is_planned_or_reported() -> Result<()> {
    let (cluster, dir) = (one_broker().await?, TempDir::new()?);
    cluster.command(&["topic", "create", "orders", "--partitions", "2"])?;
    let bootstrap = cluster.bootstrap();
    for is_utf16 in [false, true] {
        let text = "orders,0,0\norders,1,0 \n,,\nordres,0,0\norders,2,0\n";
        let file = save(&dir, "offsets.csv", text, is_utf16)?;
        let reset = ["group", "reset-offsets", "g", "--to-file", &file];
        let options = ["--allow-partial", "--json", "--bootstrap", &bootstrap];
        let output = dev::run(&[&reset[..], &options].concat())?;
        let planned = String::from_utf8(output.stdout)?;
        let reported = String::from_utf8(output.stderr)?;
        ensure!(planned.lines().count() == 2, "{planned}{reported}");
        for expected in ["line 4", "topic \"ordres\"", "line 5", "orders-2"] {
            ensure!(reported.contains(expected), "{reported}");
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn produce_obeys_a_byte_order_mark_and_keeps_other_bytes() -> Result<()> {
    const TEXT: &str = "Jörg Müller\nΖωή\n上海\n";
    let (cluster, dir) = (one_broker().await?, TempDir::new()?);
    cluster.command(&["topic", "create", "names", "--partitions", "1"])?;
    let path = dir.path().join("names.txt");
    let (file, bootstrap) = (path.to_string_lossy(), cluster.bootstrap());
    let produce = [
        "produce",
        "names",
        "--file",
        &file,
        "--bootstrap",
        &bootstrap,
    ];
    let mut expected = String::new();
    let windows = format!("\u{feff}{}", TEXT.replace('\n', "\r\n"));
    let utf16 = |order: fn(u16) -> [u8; 2]| Vec::from_iter(windows.encode_utf16().flat_map(order));
    for (bytes, records, warning) in [
        (utf16(u16::to_le_bytes), TEXT, ""),
        (utf16(u16::to_be_bytes), TEXT, ""),
        (windows.clone().into_bytes(), TEXT, ""),
        (
            b"\0a\0\n".to_vec(),
            "\0a\0\n",
            "UTF-16 without a byte order mark",
        ),
        (b"a\rb\r".to_vec(), "a\rb\n", "line 1 has a carriage return"),
    ] {
        std::fs::write(&path, bytes)?;
        let output = dev::run(&produce)?;
        let errors = String::from_utf8(output.stderr)?;
        ensure!(
            output.status.success() && errors.contains(warning),
            "{errors}"
        );
        ensure!(errors.is_empty() == warning.is_empty(), "{errors}");
        expected += records;
    }
    let read = cluster.command(&["consume", "names"])?;
    ensure!(read == expected, "{read:?}");
    Ok(())
}

/// Each password is set through one file reader, and verified against a plain file through the
/// other.
#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn passwords_certificates_and_profiles_are_read_in_any_encoding() -> Result<()> {
    let (mut cluster, dir) = (one_broker().await?, TempDir::new()?);
    for (user, is_utf16) in [("ann", false), ("bob", true)] {
        let file = save(&dir, user, "sécret\n", is_utf16)?;
        cluster.command(&["user", "add", user, "--password-file", &file])?;
    }
    std::fs::write(dir.path().join("plain"), "sécret\n")?;

    let ca = TestCa::new("CA")?;
    let keystore = ca.certify("127.0.0.1")?.keystore();
    let keystore = save(&dir, "broker.pem", &keystore, true)?;
    let broker = cluster.broker_mut(1);
    broker.stop().await?;
    let settings = std::fs::read_to_string(&broker.config_path)?;
    let settings = format!(
        "{settings}listener.security.protocol.map = 'PLAINTEXT:SASL_SSL'\n\
         sasl.enabled.mechanisms = 'SCRAM-SHA-512'\n\
         ssl.keystore.type = 'PEM'\nssl.keystore.location = '{keystore}'\n"
    );
    broker.config_path = save(&dir, "broker.toml", &settings, true)?.into();
    cluster.restart(1).await?;

    let padded = ca.pem().replace('\n', " \n");
    for (user, password_file, is_utf16) in [
        ("ann", "plain", false),
        ("bob", "plain", true),
        ("bob", "ann", false),
        ("ann", "bob", true),
    ] {
        let profile = format!(
            "[profiles.p]\nbootstrap = '{}'\ntls.authorities = '{}'\n\
             sasl = {{ mechanism = 'SCRAM-SHA-512', user = '{user}', password_file = '{}' }}\n",
            cluster.bootstrap(),
            save(&dir, "ca.pem", &padded, is_utf16)?,
            dir.path().join(password_file).display()
        );
        let profiles = save(&dir, "profiles.toml", &profile, is_utf16)?;
        let output = std::process::Command::new(binary()?)
            .args(["topic", "list", "--profile", "p"])
            .env("TIDELOG_PROFILES", Path::new(&profiles))
            .output()?;
        let errors = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "{user}, {password_file}: {errors}");
    }
    Ok(())
}
