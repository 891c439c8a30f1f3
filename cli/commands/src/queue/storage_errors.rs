//! Tells a queue whose records cannot be read from one that has none. A share consumer keeps
//! retrying after a storage error, and reports it only to the wait hook.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tidelog_client::{ClientConfig, Error, ErrorCode, WaitHook};

/// A wait hook that keeps the last storage error, and passes all causes on.
#[derive(Debug)]
pub struct StorageErrors {
    inner: Option<Arc<dyn WaitHook>>,
    last: Mutex<Option<Error>>,
}

impl StorageErrors {
    /// Wraps the wait hook of `client`.
    pub fn watch(client: &mut ClientConfig) -> Arc<StorageErrors> {
        let errors = Arc::new(StorageErrors {
            inner: client.wait_hook.take(),
            last: Mutex::default(),
        });
        client.wait_hook = Some(errors.clone());
        errors
    }

    /// Removes and returns the last storage error.
    pub fn take(&self) -> Option<Error> {
        self.last().take()
    }

    fn last(&self) -> MutexGuard<'_, Option<Error>> {
        self.last.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl WaitHook for StorageErrors {
    fn waits(&self, waited: Duration, cause: &Error) {
        if cause.code() == Some(ErrorCode::KAFKA_STORAGE_ERROR) {
            *self.last() = Some(cause.clone());
        }
        if let Some(inner) = &self.inner {
            inner.waits(waited, cause);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_storage_errors_are_kept() {
        let errors = StorageErrors::watch(&mut ClientConfig::new("127.0.0.1:1"));
        for code in [ErrorCode::KAFKA_STORAGE_ERROR, ErrorCode::REQUEST_TIMED_OUT] {
            let cause = Error::Broker {
                what: "share fetch t-0".to_owned(),
                code,
                message: None,
            };
            errors.waits(Duration::ZERO, &cause);
        }
        let kept = errors.take().and_then(|error| error.code());
        assert_eq!(kept, Some(ErrorCode::KAFKA_STORAGE_ERROR));
        assert!(errors.take().is_none());
    }
}
