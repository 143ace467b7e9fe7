//! Reports the state of a node to the service manager that has started it, in the protocol of systemd (`sd_notify`).
//! Some container engines speak it as well.

use rustix::time::{ClockId, clock_gettime};
use std::ffi::OsStr;
use std::io;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::pin::pin;
use std::time::Duration;

/// Variable with the address of the service manager.
const SOCKET_VARIABLE: &str = "NOTIFY_SOCKET";
/// Time limit for one notification, so that a busy service manager does not stop the node.
const SEND_TIMEOUT: Duration = Duration::from_secs(1);
/// Longest description of the service.
const MAX_STATUS_CHARS: usize = 500;

/// The service manager that has started this process, if there is one.
pub struct ServiceManager {
    socket: Option<(UnixDatagram, SocketAddr)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServiceState<'a> {
    /// The start or a reload has finished.
    Ready,
    /// Describes the service, for operators.
    Status(&'a str),
    /// A reload has begun. [`ServiceState::Ready`] ends it.
    Reloading,
    /// The service stops.
    Stopping,
    /// The current change, such as a stop, may take this long from now on.
    ExtendTimeout(Duration),
}

impl ServiceManager {
    /// Finds the service manager. Without `NOTIFY_SOCKET`, there is none, and notifications have no effect.
    pub fn from_environment() -> Self {
        Self { socket: std::env::var_os(SOCKET_VARIABLE).and_then(|name| open(&name)) }
    }

    /// Sends a notification. A failure is only logged, because the node works without a service manager.
    pub fn notify(&self, state: ServiceState<'_>) {
        let Some((socket, address)) = &self.socket else { return };
        if let Err(error) = socket.send_to_addr(state.message().as_bytes(), address) {
            tracing::debug!(%error, ?state, "cannot notify the service manager");
        }
    }

    /// Awaits `work`, and sends a notification if that takes longer than `limit`.
    pub async fn notify_if_slow<T>(
        &self,
        limit: Duration,
        state: ServiceState<'_>,
        work: impl Future<Output = T>,
    ) -> T {
        let mut work = pin!(work);
        if let Ok(result) = tokio::time::timeout(limit, &mut work).await {
            return result;
        }
        self.notify(state);
        work.await
    }
}

impl ServiceState<'_> {
    fn message(self) -> String {
        match self {
            Self::Ready => "READY=1".to_owned(),
            // Each line would be a notification of its own, and systemd ignores long messages.
            Self::Status(text) => {
                let line = text.lines().map(str::trim).collect::<Vec<_>>().join(" ");
                format!("STATUS={}", line.chars().take(MAX_STATUS_CHARS).collect::<String>())
            }
            // The time distinguishes this reload from an earlier one.
            Self::Reloading => format!("RELOADING=1\nMONOTONIC_USEC={}", monotonic_us()),
            Self::Stopping => "STOPPING=1".to_owned(),
            Self::ExtendTimeout(time) => format!("EXTEND_TIMEOUT_USEC={}", time.as_micros()),
        }
    }
}

/// Opens a socket for notifications to this address.
fn open(name: &OsStr) -> Option<(UnixDatagram, SocketAddr)> {
    let opened = address(name).and_then(|address| {
        let socket = UnixDatagram::unbound()?;
        socket.set_write_timeout(Some(SEND_TIMEOUT))?;
        Ok((socket, address))
    });
    opened.inspect_err(|error| tracing::debug!(%error, ?name, "cannot use {SOCKET_VARIABLE}")).ok()
}

/// The address is a path, or `@` and a name in the abstract namespace of Linux.
fn address(name: &OsStr) -> io::Result<SocketAddr> {
    match name.as_bytes().strip_prefix(b"@") {
        Some(name) => SocketAddr::from_abstract_name(name),
        None => SocketAddr::from_pathname(name),
    }
}

fn monotonic_us() -> i64 {
    let now = clock_gettime(ClockId::Monotonic);
    now.tv_sec * 1_000_000 + now.tv_nsec / 1_000
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

    use super::{ServiceManager, ServiceState, address, open};
    use std::ffi::OsStr;
    use std::os::unix::net::UnixDatagram;
    use std::time::Duration;

    /// A service manager that listens on this address.
    fn manager(name: &str) -> (ServiceManager, UnixDatagram) {
        let listener = UnixDatagram::bind_addr(&address(OsStr::new(name)).unwrap()).unwrap();
        listener.set_nonblocking(true).unwrap();
        (ServiceManager { socket: open(OsStr::new(name)) }, listener)
    }

    /// The next notification that has arrived.
    fn received(listener: &UnixDatagram) -> Option<String> {
        let mut buffer = [0; 256];
        let length = listener.recv(&mut buffer).ok()?;
        Some(String::from_utf8_lossy(&buffer[..length]).into_owned())
    }

    #[test]
    fn notifications_reach_sockets_with_a_path_and_with_an_abstract_name() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("notify").display().to_string();
        for name in [path, format!("@portolan-{}", ulid::Ulid::generate())] {
            let (manager, listener) = manager(&name);
            for (state, expected) in [
                (ServiceState::Ready, "READY=1"),
                (ServiceState::Status("2 problems:\n  one\n  READY=1"), "STATUS=2 problems: one READY=1"),
                (ServiceState::Stopping, "STOPPING=1"),
                (ServiceState::ExtendTimeout(Duration::from_millis(1_500)), "EXTEND_TIMEOUT_USEC=1500000"),
            ] {
                manager.notify(state);
                assert_eq!(received(&listener).as_deref(), Some(expected), "{name}");
            }
            manager.notify(ServiceState::Reloading);
            let reloading = received(&listener).unwrap();
            let time = reloading.strip_prefix("RELOADING=1\nMONOTONIC_USEC=").unwrap();
            assert!(time.parse::<u64>().unwrap() > 0, "{reloading}");
        }
    }

    #[test]
    fn a_node_works_without_a_service_manager() {
        let folder = tempfile::tempdir().unwrap();
        let missing = folder.path().join("missing");
        for socket in [None, open(missing.as_os_str()), open(OsStr::new(&"x".repeat(200)))] {
            ServiceManager { socket }.notify(ServiceState::Ready);
        }
    }

    #[tokio::test]
    async fn only_slow_work_is_reported() {
        let folder = tempfile::tempdir().unwrap();
        let (manager, listener) = manager(&folder.path().join("notify").display().to_string());
        let quick = manager.notify_if_slow(Duration::from_secs(60), ServiceState::Ready, async { 1 });
        assert_eq!((quick.await, received(&listener)), (1, None));
        let reported = async {
            while received(&listener).as_deref() != Some("READY=1") {
                tokio::task::yield_now().await;
            }
        };
        // The work ends only after the report.
        let slow = manager.notify_if_slow(Duration::ZERO, ServiceState::Ready, reported);
        tokio::time::timeout(Duration::from_secs(60), slow).await.unwrap();
    }
}
