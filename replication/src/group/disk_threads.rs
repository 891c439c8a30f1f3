//! The threads that write to segments. A disk that hangs blocks only them (decision 0057).
//!
//! Waking a thread costs more than a small write. Work therefore shares its wake-ups, and a further thread
//! starts only when the queue is slow. Work that no client waits for is deferred for a moment.

use parking_lot::{Condvar, Mutex, MutexGuard};
use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tidelog_storage::threads;

/// The longest time until deferred work is due. As much later, it is overdue and precedes other work.
const DEFERRAL: Duration = Duration::from_millis(5);

/// Urgent work that has waited for this long gets a further thread.
const WAIT_MAX: Duration = Duration::from_millis(2);

struct Queue<T> {
    /// With the times at which they were queued.
    urgent: VecDeque<(Instant, T)>,
    /// With the times at which they are due, in ascending order.
    deferred: VecDeque<(Instant, T)>,
    /// A thread sleeps until deferred work is due.
    has_timer: bool,
    is_closed: bool,
    /// The threads that will check the queue without being notified.
    awake: usize,
}

impl<T> Queue<T> {
    fn new(awake: usize) -> Queue<T> {
        Queue {
            urgent: VecDeque::new(),
            deferred: VecDeque::new(),
            has_timer: false,
            is_closed: false,
            awake,
        }
    }

    fn defer(&mut self, work: T, now: Instant) {
        let last = self.deferred.back().map(|(due, _)| *due);
        let due = last.filter(|due| *due > now).unwrap_or(now + DEFERRAL);
        self.deferred.push_back((due, work));
    }

    fn next_due(&self) -> Option<Instant> {
        self.deferred.front().map(|(due, _)| *due)
    }

    fn is_overdue(&self, now: Instant) -> bool {
        self.next_due().is_some_and(|due| due + DEFERRAL <= now)
    }

    fn needs_thread(&self, now: Instant) -> bool {
        self.urgent
            .front()
            .is_some_and(|(queued, _)| self.awake == 0 || *queued + WAIT_MAX <= now)
    }

    fn pop(&mut self, now: Instant) -> Option<T> {
        if self.urgent.is_empty() || self.is_overdue(now) {
            let due = self.deferred.pop_front_if(|(due, _)| *due <= now);
            return due.map(|(_, work)| work);
        }
        self.urgent.pop_front().map(|(_, work)| work)
    }
}

struct Shared<T> {
    queue: Mutex<Queue<T>>,
    filled: Condvar,
}

/// A pool whose threads exit when it is dropped.
pub struct DiskThreads<T>(Arc<Shared<T>>);

impl<T: Send + 'static> DiskThreads<T> {
    /// Starts all threads now. Started on demand, they could inherit a background thread's priority.
    pub fn start(count: usize, run: impl Fn(T) + Clone + Send + 'static) -> io::Result<Self> {
        let pool = DiskThreads(Arc::new(Shared {
            queue: Mutex::new(Queue::new(count)),
            filled: Condvar::new(),
        }));
        for _ in 0..count {
            let (shared, run) = (pool.0.clone(), run.clone());
            threads::spawn("segment-write", move || shared.run_thread(run))?;
        }
        Ok(pool)
    }

    /// Queues work that a client waits for. Returns true if [`DiskThreads::wake`] must follow soon.
    #[must_use]
    pub fn push(&self, work: T) -> bool {
        let (mut queue, now) = (self.0.queue.lock(), Instant::now());
        queue.urgent.push_back((now, work));
        queue.needs_thread(now)
    }

    pub fn wake(&self) {
        let mut queue = self.0.queue.lock();
        if queue.needs_thread(Instant::now()) {
            self.wake_one(&mut queue);
        }
    }

    pub fn has_urgent_work(&self) -> bool {
        !self.0.queue.lock().urgent.is_empty()
    }

    /// Queues work that may wait for a few milliseconds.
    pub fn defer(&self, work: T) {
        let (mut queue, now) = (self.0.queue.lock(), Instant::now());
        let needs_timer = !queue.has_timer && queue.awake == 0;
        queue.defer(work, now);
        if needs_timer || queue.is_overdue(now) {
            self.wake_one(&mut queue);
        }
    }

    fn wake_one(&self, queue: &mut Queue<T>) {
        queue.awake += usize::from(self.0.filled.notify_one());
    }
}

impl<T> Drop for DiskThreads<T> {
    fn drop(&mut self) {
        self.0.queue.lock().is_closed = true;
        self.0.filled.notify_all();
    }
}

impl<T> Shared<T> {
    fn run_thread(&self, run: impl Fn(T)) {
        let mut queue = self.queue.lock();
        while !queue.is_closed {
            if let Some(work) = queue.pop(Instant::now()) {
                MutexGuard::unlocked(&mut queue, || run(work));
                continue;
            }
            queue.awake -= 1;
            match queue.next_due() {
                Some(due) if !queue.has_timer => {
                    queue.has_timer = true;
                    let waited = self.filled.wait_until(&mut queue, due);
                    queue.has_timer = false;
                    queue.awake += usize::from(waited.timed_out());
                }
                _ => self.filled.wait(&mut queue),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deferred_work_is_due_together_and_does_not_starve() {
        let (mut queue, now) = (Queue::new(0), Instant::now());
        queue.defer(1, now);
        queue.defer(2, now + DEFERRAL / 2);
        queue.defer(3, now + DEFERRAL / 2);
        assert_eq!(queue.pop(now + DEFERRAL / 2), None);
        queue.urgent.push_back((now, 4));
        for expected in [4, 1, 2] {
            assert_eq!(queue.pop(now + DEFERRAL), Some(expected));
        }
        queue.urgent.push_back((now, 5));
        assert_eq!(queue.pop(now + 2 * DEFERRAL), Some(3));
    }

    #[test]
    fn a_further_thread_starts_only_for_work_that_has_waited() {
        let (mut queue, now) = (Queue::new(0), Instant::now());
        assert!(!queue.needs_thread(now));
        queue.urgent.extend([(now, 1), (now, 2)]);
        assert!(queue.needs_thread(now));
        queue.awake = 1;
        assert!(!queue.needs_thread(now) && queue.needs_thread(now + WAIT_MAX));
    }

    #[test]
    fn blocked_work_does_not_block_the_caller_and_completes_later() {
        let disk = Arc::new(Mutex::new(()));
        let (done, results) = std::sync::mpsc::channel();
        let shared = disk.clone();
        let pool = DiskThreads::start(2, move |work: u32| {
            drop(shared.lock());
            done.send(work).expect("a receiver");
        })
        .expect("threads");
        let hanging = disk.lock();
        (0..50)
            .filter(|work| pool.push(*work))
            .for_each(|_| pool.wake());
        (50..100).for_each(|work| pool.defer(work));
        drop(hanging);
        assert_eq!(results.iter().take(100).sum::<u32>(), 4_950);
    }
}
