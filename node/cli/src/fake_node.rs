//! A node for tests of the command line: a function answers each request.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};

/// A request, as it has arrived.
#[derive(Debug, Default)]
pub struct ReceivedRequest {
    /// Method and target, such as `GET /api/v1/access`.
    pub line: String,
    /// The `Authorization` header.
    pub authorization: Option<String>,
    pub body: String,
}

/// Serves on a loopback port until the process ends, and returns its address. `respond` returns the status and the body
/// of each response.
pub fn serve(respond: impl Fn(&ReceivedRequest) -> (u16, String) + Send + 'static) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a loopback port is free");
    let address = listener.local_addr().expect("the port is open").to_string();
    std::thread::spawn(move || {
        for mut connection in listener.incoming().flatten() {
            let Ok(request) = receive(&connection) else { continue };
            let (status, body) = respond(&request);
            let head =
                format!("HTTP/1.1 {status} -\r\ncontent-length: {}\r\nconnection: close\r\n\r\n{body}", body.len());
            // A client that has gone away fails its own test.
            let _ = connection.write_all(head.as_bytes());
        }
    });
    address
}

fn receive(connection: &TcpStream) -> std::io::Result<ReceivedRequest> {
    let mut reader = BufReader::new(connection);
    let mut line = String::new();
    reader.read_line(&mut line)?;
    let mut request = ReceivedRequest { line: line.trim_end_matches(" HTTP/1.1\r\n").to_owned(), ..Default::default() };
    let mut length = 0;
    loop {
        let mut header = String::new();
        reader.read_line(&mut header)?;
        let Some((name, value)) = header.trim_end().split_once(": ") else { break };
        match name.to_ascii_lowercase().as_str() {
            "authorization" => request.authorization = Some(value.to_owned()),
            "content-length" => length = value.parse().unwrap_or_default(),
            _ => {}
        }
    }
    let mut body = vec![0; length];
    reader.read_exact(&mut body)?;
    request.body = String::from_utf8_lossy(&body).into_owned();
    Ok(request)
}

/// The body of an error response.
pub fn error_body(code: &str, message: &str) -> String {
    serde_json::json!({ "errors": [{ "code": code, "message": message }] }).to_string()
}
