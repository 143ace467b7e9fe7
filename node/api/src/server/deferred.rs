//! Work that waits until a connection has written its response.
//!
//! hyper drops a body as soon as it has the last bytes, before it writes them to the socket. The log line of a request
//! takes a tenth of the time of a small read, and the client need not wait for it.

use std::cell::Cell;

thread_local! {
    /// Whether this thread is within [`poll_then_finish`].
    static IS_POLLING: Cell<bool> = const { Cell::new(false) };
    /// The last work that was deferred there.
    static WAITING: Cell<Option<Box<dyn FnOnce()>>> = const { Cell::new(None) };
}

/// Runs `work` at the end of the surrounding [`poll_then_finish`], or now if there is none. Earlier work that still
/// waits runs now, so the order is kept.
pub(crate) fn defer(work: impl FnOnce() + 'static) {
    if !IS_POLLING.get() {
        work();
    } else if let Some(earlier) = WAITING.replace(Some(Box::new(work))) {
        earlier();
    }
}

/// Calls `poll`, which serves a connection until that has to wait. Then runs the deferred work, also after a panic.
pub(crate) fn poll_then_finish<T>(poll: impl FnOnce() -> T) -> T {
    IS_POLLING.set(true);
    let _end = EndOfPoll;
    poll()
}

struct EndOfPoll;

impl Drop for EndOfPoll {
    fn drop(&mut self) {
        IS_POLLING.set(false);
        if let Some(work) = WAITING.take() {
            work();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{defer, poll_then_finish};
    use parking_lot::Mutex;
    use std::panic::{catch_unwind, resume_unwind};

    static DONE: Mutex<String> = Mutex::new(String::new());

    fn defer_step(name: char) {
        defer(move || DONE.lock().push(name));
    }

    #[test]
    fn only_the_last_work_of_a_poll_waits_and_none_is_lost() {
        defer_step('a');
        assert_eq!(*DONE.lock(), "a");
        poll_then_finish(|| {
            defer_step('b');
            assert_eq!(*DONE.lock(), "a");
            defer_step('c');
            assert_eq!(*DONE.lock(), "ab");
        });
        assert_eq!(*DONE.lock(), "abc");
        let panicking = || {
            defer_step('d');
            resume_unwind(Box::new(()));
        };
        assert!(catch_unwind(|| poll_then_finish(panicking)).is_err());
        defer_step('e');
        assert_eq!(*DONE.lock(), "abcde");
    }
}
