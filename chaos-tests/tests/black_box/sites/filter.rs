//! A web filter between a site and its hub.

use super::Fleet;
use parking_lot::Mutex;
use portolan_test_kit::Result;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::sleep;

#[derive(Clone, Copy)]
pub(super) enum FilterAction {
    /// Answers with a page that has this status.
    Page(u16),
    /// Forwards the request after this time.
    Delay(Duration),
    /// Closes the connection.
    Close,
}

#[derive(Default)]
struct FilterState {
    /// A part of the head of a request, and what happens to such a request.
    rule: Mutex<Option<(String, FilterAction)>>,
    matches: AtomicUsize,
}

pub(super) struct WebFilter {
    state: Arc<FilterState>,
    accepting: JoinHandle<()>,
}

impl WebFilter {
    /// All later connections of the site pass the filter.
    pub(super) async fn insert(fleet: &Fleet) -> Result<Self> {
        let hub: SocketAddr = fleet.hub.nodes()[0].registry.parse()?;
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        fleet.site.link.redirect(listener.local_addr()?);

        let state = Arc::<FilterState>::default();
        let shared = Arc::clone(&state);
        let accepting = tokio::spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((client, _)) = listener.accept().await {
                connections.spawn(forward(client, hub, Arc::clone(&shared)));
            }
        });
        Ok(Self { state, accepting })
    }

    pub(super) fn set(&self, part: &str, action: FilterAction) {
        self.state.matches.store(0, Ordering::SeqCst);
        *self.state.rule.lock() = Some((part.to_owned(), action));
    }

    pub(super) fn clear(&self) {
        *self.state.rule.lock() = None;
    }

    /// The number of requests that the last rule has matched.
    pub(super) fn matches(&self) -> usize {
        self.state.matches.load(Ordering::SeqCst)
    }
}

impl Drop for WebFilter {
    fn drop(&mut self) {
        self.accepting.abort();
    }
}

impl FilterState {
    fn action_for(&self, request: &[u8]) -> Option<FilterAction> {
        let (part, action) = self.rule.lock().clone()?;
        let is_match = String::from_utf8_lossy(request).contains(&part);
        self.matches.fetch_add(is_match.into(), Ordering::SeqCst);
        is_match.then_some(action)
    }
}

/// A site writes the head of a request in one piece.
async fn forward(mut client: TcpStream, hub: SocketAddr, state: Arc<FilterState>) -> std::io::Result<()> {
    let mut server = TcpStream::connect(hub).await?;
    let (mut from_client, mut to_client) = client.split();
    let (mut from_server, mut to_server) = server.split();

    let requests = async {
        let mut buffer = vec![0; 16 << 10];
        loop {
            let length = from_client.read(&mut buffer).await?;
            match state.action_for(&buffer[..length]) {
                _ if length == 0 => return std::io::Result::Ok(None),
                Some(FilterAction::Close) => return Ok(None),
                Some(FilterAction::Page(status)) => return Ok(Some(status)),
                Some(FilterAction::Delay(time)) => sleep(time).await,
                None => {}
            }
            to_server.write_all(&buffer[..length]).await?;
        }
    };
    let page_status = tokio::select! {
        status = requests => status?,
        copied = copy(&mut from_server, &mut to_client) => copied.map(|_| None)?,
    };

    let Some(status) = page_status else { return Ok(()) };
    let head = "Content-Type: text/html\r\nContent-Length: 7\r\nConnection: close";
    to_client.write_all(format!("HTTP/1.1 {status} Blocked\r\n{head}\r\n\r\nBlocked").as_bytes()).await
}
