//! Reads frames from the socket.

use crate::codec::{DecodeError, Frame};
use std::ops::{Deref, DerefMut};
use tidelog_messaging::budget::Account;
use tidelog_messaging::socket;
use tokio::io::AsyncRead;

pub struct Input {
    bytes: socket::Input,
    pub frame_bytes_max: usize,
}

impl Input {
    pub fn new(
        socket: Box<dyn AsyncRead + Send + Unpin>,
        account: &Account,
        frame_bytes_max: usize,
    ) -> Input {
        Input {
            bytes: socket::Input::new(socket, account),
            frame_bytes_max,
        }
    }

    /// Returns the next frame, if it has been read completely.
    pub fn buffered(&mut self) -> Result<Option<Frame>, DecodeError> {
        Frame::split(&mut self.bytes.buffer, self.frame_bytes_max)
    }
}

impl Deref for Input {
    type Target = socket::Input;

    fn deref(&self) -> &socket::Input {
        &self.bytes
    }
}

impl DerefMut for Input {
    fn deref_mut(&mut self) -> &mut socket::Input {
        &mut self.bytes
    }
}
