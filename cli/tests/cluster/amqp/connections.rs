//! The handshake, heartbeats, malformed frames and a full disk.

use super::client::{Client, refused};
use super::{cluster, connect, same, scenarios};
use anyhow::{Result, ensure};
use std::net::SocketAddr;
use tidelog_amqp091::codec::method::*;
use tidelog_amqp091::codec::{Frames, PROTOCOL_HEADER};
use tidelog_jepsen::run::amqp::framing::FRAME_BYTES_MAX;
use tidelog_tests::small_disk::SmallDisk;
use tidelog_tests::{Cluster, ClusterOptions};

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_misbehaving_client_loses_its_connection() -> Result<()> {
    let cluster = cluster(1).await?;
    scenarios!(cluster.broker(1).listener("amqp.listeners")?;
        the_handshake_is_checked,
        a_silent_client_is_disconnected,
        bad_frames_are_refused,
    )?;
    same(
        connect(&cluster, 1)
            .await?
            .declare("alive", &[])
            .await?
            .messages,
        0,
    )
}

async fn the_handshake_is_checked(address: SocketAddr) -> Result<()> {
    let mut client = Client::raw(address).await?;
    client.write(b"SSH-2.0-client\r\n").await?;
    same(client.read_to_end().await?, PROTOCOL_HEADER)?;
    refused(Client::log_in(address, "a\0b", "none", 0).await, "530")
}

async fn a_silent_client_is_disconnected(address: SocketAddr) -> Result<()> {
    let mut client = Client::log_in(address, "a\0b", "/", 1).await?;
    let mut heartbeat = Frames::default();
    heartbeat.heartbeat();
    ensure!(
        client
            .read_to_end()
            .await?
            .starts_with(&heartbeat.into_chunks().concat())
    );
    Ok(())
}

async fn bad_frames_are_refused(address: SocketAddr) -> Result<()> {
    let frame = |kind: u8, payload: &[u8]| {
        let length = (payload.len() as u32).to_be_bytes();
        [&[kind, 0, 1][..], &length, payload, &[0xce]].concat()
    };
    let method = |channel, method: Method| Frames::of(channel, method).into_chunks().concat();
    let publish = method(1, BasicPublish::default().into());
    let header = frame(2, &[0, 60, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1, 0, 0]);
    for (bytes, code) in [
        (frame(9, b""), "501"),
        (vec![8, 0, 0, 0, 0, 0, 0, 0], "501"),
        (frame(1, &[0; FRAME_BYTES_MAX + 1]), "501"),
        (frame(1, &[0, 50, 0, 10, 0]), "501"),
        ([&publish[..], &header, &frame(3, b"12")].concat(), "501"),
        (frame(1, &[0, 77, 0, 1]), "503"),
        (method(1, BasicQosOk {}.into()), "503"),
        (method(1, ChannelOpen {}.into()), "504"),
        (method(2, TxSelect {}.into()), "504"),
        (frame(3, b"body"), "505"),
        (publish.repeat(2), "505"),
        (method(10, ChannelOpen {}.into()), "530"),
        (method(1, ChannelFlow { active: false }.into()), "540"),
    ] {
        let mut client = Client::connect(address).await?;
        client.write(&bytes).await?;
        refused(client.next().await, code)?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_nearly_full_disk_blocks_publishers_only() -> Result<()> {
    let Some(disk) = SmallDisk::mount(96)? else {
        eprintln!("SKIPPED: this test needs permission to mount a small disk");
        return Ok(());
    };
    let settings = [
        ("journal.file.bytes", "262144"),
        ("disk.reserve.bytes", "16777216"),
    ];
    let cluster = Cluster::start_with(ClusterOptions {
        brokers: 1,
        listeners: super::LISTENERS,
        data_dirs: vec![(1, disk.data_dir())],
        settings: settings.map(|(n, v)| (n.to_owned(), v.to_owned())).into(),
        ..ClusterOptions::default()
    })
    .await?;
    let (mut publisher, mut consumer) = (connect(&cluster, 1).await?, connect(&cluster, 1).await?);
    publisher.declare("q", &[]).await?;
    publisher.publish("q", &["before"]).await?;
    same(publisher.count("q").await?, 1)?;
    disk.fill_except(8 << 20)?;
    // Unroutable messages are returned until the broker has noticed.
    let is_blocked = async || {
        publisher.publish("nowhere", &[""]).await?;
        Ok(matches!(publisher.next().await?, Method::ConnectionBlocked(_)).then_some(()))
    };
    tidelog_tests::wait::until("a block", crate::RECOVERY_TIMEOUT, is_blocked).await?;
    same(consumer.drain("q").await?, ["before"])?;
    disk.free()?;
    same(publisher.next().await?, ConnectionUnblocked {}.into())
}
