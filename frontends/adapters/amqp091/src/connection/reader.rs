//! Reads an open connection, and passes commands to its channels.

use super::assembler::Assembler;
use super::blocking::set_blocked;
use super::input::Input;
use crate::budgets::Room;
use crate::channel::Channel;
use crate::codec::method::{
    ChannelClose, ChannelCloseOk, ChannelOpen, ConnectionUpdateSecret, ConnectionUpdateSecretOk,
};
use crate::codec::{Frame, FrameKind, Frames, Method, method_id};
use crate::context::{Command, Context, Event, Inbox};
use crate::error::{Code, Exception};
use crate::status::Ending;
use futures_util::FutureExt as _;
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tidelog_messaging::budget::BudgetError;
use tidelog_messaging::{MESSAGE_BYTES_MAX, Session};
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinSet;
use tokio::time::timeout;

/// The total size of the commands that may wait for their channels before reading pauses.
const WAITING_BYTES_MAX: usize = 2 << 20;
/// The memory of a command in addition to its frames.
const COMMAND_OVERHEAD_BYTES: usize = 128;
/// The memory of a batch in addition to its commands and its read buffer. The figure allows for a
/// task that the batch may keep alive.
const BATCH_OVERHEAD_BYTES: usize = 2048;
/// The estimated memory of an idle channel.
const CHANNEL_BYTES: usize = 8 << 10;
/// The maximum total size of the incomplete messages of all channels.
const INCOMPLETE_BYTES_MAX: usize = 4 * MESSAGE_BYTES_MAX;

struct OpenChannel {
    inbox: Inbox,
    assembler: Assembler,
    batch: Vec<Command>,
    batch_bytes: usize,
    is_changed: bool,
}

pub struct Reader {
    context: Arc<Context>,
    session: Arc<dyn Session>,
    channels: HashMap<u16, OpenChannel>,
    /// The channels that have received frames since the last dispatch.
    changed: Vec<u16>,
    /// The size of the read buffer from which those frames were split.
    read_buffer_bytes: usize,
    tasks: JoinSet<()>,
    budget: Arc<Semaphore>,
    incomplete_bytes: usize,
    disk_full: watch::Receiver<bool>,
}

impl From<Exception> for Ending {
    fn from(exception: Exception) -> Ending {
        Ending::Failed(exception)
    }
}

impl Reader {
    pub fn new(context: Arc<Context>, session: Arc<dyn Session>) -> Reader {
        Reader {
            disk_full: context.core.disk_full(),
            context,
            session,
            channels: HashMap::new(),
            changed: Vec::new(),
            read_buffer_bytes: 0,
            tasks: JoinSet::new(),
            budget: Arc::new(Semaphore::new(WAITING_BYTES_MAX)),
            incomplete_bytes: 0,
        }
    }

    /// Reads until the connection must end. Only the time spent waiting for the socket counts as
    /// missed heartbeats.
    pub async fn run(&mut self, input: &mut Input) -> Ending {
        let silence_max = match self.context.status.opened.heartbeat_seconds {
            0 => Duration::MAX,
            seconds => Duration::from_secs(seconds.into()) * 2,
        };
        loop {
            let read = self.read_buffered(input).await;
            self.dispatch().await;
            if let Err(ending) = read {
                return ending;
            }
            while self.tasks.try_join_next().is_some() {}
            input.held_bytes = self.incomplete_bytes;
            match timeout(silence_max, input.fill()).await {
                Ok(Ok(bytes)) => {
                    let received_bytes = &self.context.status.received_bytes;
                    received_bytes.fetch_add(bytes as u64, Relaxed);
                }
                Ok(Err(error)) => {
                    self.session.log_read_failure(&error);
                    return Ending::Lost;
                }
                Err(_) if input.is_paused() => {}
                Err(_) => {
                    self.session
                        .log_close(&format!("the client sent no heartbeat for {silence_max:?}"));
                    return Ending::Lost;
                }
            }
        }
    }

    /// Waits until the channels have executed their commands and returned their deliveries.
    pub async fn stop_channels(&mut self) {
        for (_, channel) in self.channels.drain() {
            let _ = channel.inbox.send(Event::Stop);
        }
        while self.tasks.join_next().await.is_some() {}
    }

    async fn read_buffered(&mut self, input: &mut Input) -> Result<(), Ending> {
        let is_disk_full = *self.disk_full.borrow();
        self.read_buffer_bytes = input.allocated_bytes();
        while let Some(frame) = input.buffered().map_err(Exception::from)? {
            match (frame.kind, frame.channel) {
                (FrameKind::Heartbeat, 0) => {}
                (FrameKind::Method, 0) => self.connection_method(&frame).await?,
                (FrameKind::Heartbeat, _) | (_, 0) => {
                    let reason = format!("{:?} frame on channel {}", frame.kind, frame.channel);
                    return Err(Code::UnexpectedFrame.because(reason).into());
                }
                (kind, number) => {
                    if is_disk_full && kind == FrameKind::Header {
                        self.block().await;
                    }
                    if self.channel_frame(frame)? {
                        self.dispatch().await;
                        self.channels.remove(&number);
                    }
                }
            }
        }
        Ok(())
    }

    /// Passes a frame to its channel, and returns whether it is the channel's last frame.
    fn channel_frame(&mut self, frame: Frame) -> Result<bool, Exception> {
        let number = frame.channel;
        let id = method_id(&frame.payload).filter(|_| frame.kind == FrameKind::Method);
        let refused =
            |code: Code, reason: &str| code.because(reason).in_method(id.unwrap_or_default());
        if id == Some(ChannelOpen::ID) {
            let channels_max = self.context.status.opened.channels_max;
            if u32::from(number) > channels_max {
                let reason =
                    format!("channel {number} exceeds the negotiated channel_max {channels_max}");
                return Err(refused(Code::NotAllowed, &reason));
            }
            if self.channels.contains_key(&number) {
                return Err(refused(Code::ChannelError, "second 'channel.open' seen"));
            }
            let opened = self.open(number);
            opened.map_err(|error| refused(Code::ResourceError, &error.to_string()))?;
        }
        let Some(channel) = self.channels.get_mut(&number) else {
            return match id {
                // Both sides closed the channel at the same time.
                Some(ChannelCloseOk::ID) => Ok(false),
                _ => Err(refused(Code::ChannelError, "expected 'channel.open'")),
            };
        };
        channel.batch_bytes += frame.payload.len();
        self.incomplete_bytes -= channel.assembler.held_bytes();
        let command = channel.assembler.push(frame)?;
        self.incomplete_bytes += channel.assembler.held_bytes();
        if self.incomplete_bytes > INCOMPLETE_BYTES_MAX {
            let reason = format!("incomplete messages exceed {INCOMPLETE_BYTES_MAX} bytes");
            return Err(Code::ResourceError.because(reason));
        }
        if !std::mem::replace(&mut channel.is_changed, true) {
            self.changed.push(number);
        }
        if let Some(command) = command {
            channel.batch.push(command);
            channel.batch_bytes += COMMAND_OVERHEAD_BYTES;
        }
        Ok(matches!(id, Some(ChannelClose::ID | ChannelCloseOk::ID)))
    }

    fn open(&mut self, number: u16) -> Result<(), BudgetError> {
        let account = &self.context.client.account;
        let memory = account.reserve(CHANNEL_BYTES)?;
        let (channel, inbox) = Channel::new(self.context.clone(), number);
        let task = account.meter(Box::pin(channel.run()));
        self.tasks.spawn(task.map(|()| drop(memory)));
        let channel = OpenChannel {
            inbox,
            assembler: Assembler::default(),
            batch: Vec::new(),
            batch_bytes: 0,
            is_changed: false,
        };
        self.channels.insert(number, channel);
        Ok(())
    }

    async fn dispatch(&mut self) {
        let changed = self.changed.iter().filter_map(|n| self.channels.get(n));
        let batches = changed.filter(|channel| !channel.batch.is_empty());
        let bytes = match batches.map(|channel| channel.batch_bytes).sum::<usize>() {
            0 => 0,
            bytes => bytes.max(self.read_buffer_bytes),
        };
        let charge = Arc::new(self.context.client.account.allocated(bytes));
        for number in self.changed.drain(..) {
            let Some(channel) = self.channels.get_mut(&number) else {
                continue;
            };
            channel.is_changed = false;
            channel.assembler.detach();
            if channel.batch.is_empty() {
                continue;
            }
            let bytes = std::mem::take(&mut channel.batch_bytes) + BATCH_OVERHEAD_BYTES;
            let bytes = bytes.min(WAITING_BYTES_MAX) as u32;
            if let Ok(permit) = self.budget.clone().acquire_many_owned(bytes).await {
                let room = Room {
                    _permit: permit,
                    _charge: charge.clone(),
                };
                let commands = std::mem::take(&mut channel.batch);
                let _ = channel.inbox.send(Event::Commands(commands, room));
            }
        }
    }

    /// Stops reading from a publisher until the disk has free space again.
    async fn block(&mut self) {
        if !*self.disk_full.borrow() {
            return;
        }
        self.dispatch().await;
        set_blocked(&self.context, true);
        drop(self.disk_full.wait_for(|is_full| !is_full).await);
        set_blocked(&self.context, false);
    }

    async fn connection_method(&mut self, frame: &Frame) -> Result<(), Ending> {
        match Method::decode(&frame.payload).map_err(Exception::from)? {
            Method::ConnectionClose(_) => Err(Ending::Requested),
            Method::ConnectionUpdateSecret(update) => Ok(self.update_secret(update).await?),
            other => {
                let exception = Code::CommandInvalid.because("unexpected method on channel 0");
                Err(exception.in_method(other.id()).into())
            }
        }
    }

    async fn update_secret(&mut self, update: ConnectionUpdateSecret) -> Result<(), Exception> {
        let token = String::from_utf8_lossy(&update.secret);
        if !self.session.renew(&self.context.client.user, &token).await {
            let exception = Code::NotAllowed.because("the new secret was refused");
            return Err(exception.in_method(ConnectionUpdateSecret::ID));
        }
        let output = &self.context.output;
        output.room().await;
        output.send(Frames::of(0, ConnectionUpdateSecretOk {}));
        Ok(())
    }
}
