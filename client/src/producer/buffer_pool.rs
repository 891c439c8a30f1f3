//! Recycles the buffers of finished batches. Allocating a buffer costs more than filling it,
//! because large buffers are returned to the operating system and zeroed again.

use bytes::Bytes;

/// The maximum total capacity of the pooled buffers.
const BYTES_MAX: usize = 8 << 20;

#[derive(Debug, Default)]
pub(super) struct BufferPool {
    /// The pooled buffers, all empty.
    buffers: Vec<Vec<u8>>,
    bytes: usize,
}

impl BufferPool {
    /// Returns an empty buffer: a pooled one, or a new one with this capacity.
    pub(super) fn take(&mut self, bytes: usize) -> Vec<u8> {
        let Some(buffer) = self.buffers.pop() else {
            return Vec::with_capacity(bytes);
        };
        self.bytes -= buffer.capacity();
        buffer
    }

    /// Pools a batch's buffer, unless it is still shared or the pool is full.
    pub(super) fn recycle(&mut self, mut batch: Bytes) {
        if !batch.is_unique() {
            return;
        }
        // Truncate first, or `Vec::from` would copy every byte onto itself. Truncating to 0 would
        // release the buffer.
        batch.truncate(1);
        let mut buffer = Vec::from(batch);
        buffer.clear();
        if self.bytes + buffer.capacity() <= BYTES_MAX {
            self.bytes += buffer.capacity();
            self.buffers.push(buffer);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_buffer_is_reused_empty_unless_it_is_shared() {
        let mut pool = BufferPool::default();
        let mut full = Vec::with_capacity(100);
        full.resize(60, 1);
        let at = full.as_ptr();
        let batch = Bytes::from(full);
        let held = batch.clone();
        pool.recycle(batch);
        assert!(pool.buffers.is_empty());
        pool.recycle(held);
        let buffer = pool.take(5);
        assert_eq!(
            (buffer.as_ptr(), buffer.len(), buffer.capacity()),
            (at, 0, 100)
        );
        assert_eq!((pool.bytes, pool.take(5).capacity()), (0, 5));
    }

    #[test]
    fn the_pool_respects_its_size_limit() {
        let mut pool = BufferPool::default();
        for _ in 0..20 {
            pool.recycle(vec![0; 1 << 20].into());
        }
        assert_eq!((pool.bytes, pool.buffers.len()), (BYTES_MAX, 8));
    }
}
