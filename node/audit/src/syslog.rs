//! Syslog over TLS: messages of RFC 5424 with the framing of RFC 5425.

use crate::chain::LineFields;
use crate::delivery_error::DeliveryError;
use rustls::ClientConfig;
use rustls_pki_types::ServerName;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

/// Time limit for a connection, and for the server to accept a batch.
const WITHIN: Duration = Duration::from_secs(30);

/// Facility 13, "log audit", and severity 6, "informational".
const PRIORITY: u8 = 13 * 8 + 6;

/// A connection to a server.
pub(crate) struct SyslogConnection {
    stream: TlsStream<TcpStream>,
    /// Name of this node.
    node: String,
}

impl SyslogConnection {
    /// Connects to `host:port`.
    pub(crate) async fn open(address: &str, config: ClientConfig, node: &str) -> Result<Self, DeliveryError> {
        let (host, port) = address.rsplit_once(':').ok_or(DeliveryError::Address)?;
        let (host, port) = (host.trim_matches(['[', ']']), port.parse::<u16>().map_err(|_| DeliveryError::Address)?);
        let name = ServerName::try_from(host.to_owned()).map_err(|_| DeliveryError::Address)?;
        let connecting = async {
            let tcp = TcpStream::connect((host, port)).await?;
            TlsConnector::from(Arc::new(config)).connect(name, tcp).await
        };
        Ok(Self { stream: within(connecting).await?, node: node.to_owned() })
    }

    /// Sends lines. The protocol has no acknowledgement; see [`Self::close`].
    pub(crate) async fn send(&mut self, lines: &[(u64, String)]) -> Result<(), DeliveryError> {
        let frames: String = lines.iter().map(|(_, line)| frame(&self.node, line)).collect();
        let sending = async {
            self.stream.write_all(frames.as_bytes()).await?;
            self.stream.flush().await
        };
        within(sending).await?;
        self.check().await
    }

    /// Closes the connection, and waits until the server does so, too (RFC 5425, section 4.4). That is the only
    /// evidence that it has read all lines: the kernel acknowledges them even for a process that hangs, and resets
    /// the connection if the process ends without reading them.
    pub(crate) async fn close(mut self) -> Result<(), DeliveryError> {
        self.check().await?;
        within(async {
            self.stream.shutdown().await?;
            match tokio::io::copy(&mut self.stream, &mut tokio::io::sink()).await {
                // rsyslog closes the connection without an alert of TLS.
                Err(error) if error.kind() != io::ErrorKind::UnexpectedEof => Err(error),
                _ => Ok(()),
            }
        })
        .await
    }

    /// Checks that the server has not closed the connection. The server normally sends nothing.
    pub(crate) async fn check(&mut self) -> Result<(), DeliveryError> {
        match timeout(Duration::ZERO, self.stream.read(&mut [0; 256])).await {
            Ok(Ok(0)) => Err(DeliveryError::Closed),
            Ok(Err(error)) if error.kind() == io::ErrorKind::UnexpectedEof => Err(DeliveryError::Closed),
            Ok(Err(error)) => Err(DeliveryError::Connection(error)),
            Ok(Ok(_)) | Err(_) => Ok(()),
        }
    }
}

async fn within<T>(step: impl Future<Output = io::Result<T>>) -> Result<T, DeliveryError> {
    timeout(WITHIN, step).await.map_err(|_| DeliveryError::Timeout(WITHIN))?.map_err(DeliveryError::Connection)
}

/// The message for a line, after its length.
fn frame(node: &str, line: &str) -> String {
    let time = serde_json::from_str(line).map(|fields: LineFields| fields.time).unwrap_or_default();
    let time = if time.is_empty() { "-" } else { time.as_str() };
    let message = format!("<{PRIORITY}>1 {time} {node} portolan - AUDIT - {line}");
    format!("{} {message}", message.len())
}

#[cfg(test)]
mod tests {
    use super::frame;

    #[test]
    fn a_frame_begins_with_the_length_of_the_message_in_bytes() {
        let line = "{\"seq\":1,\"prev\":\"\",\"time\":\"2026-12-24T06:20:11.042Z\",\"agent\":\"é\"}";
        let message = format!("<110>1 2026-12-24T06:20:11.042Z eu-1 portolan - AUDIT - {line}");
        assert_eq!(frame("eu-1", line), format!("{} {message}", message.len()));
        assert_eq!(frame("eu-1", "{}"), "35 <110>1 - eu-1 portolan - AUDIT - {}");
    }
}
