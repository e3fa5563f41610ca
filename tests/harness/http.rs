//! A minimal HTTP client over a Unix socket, independent of the client under test.

use std::io::{BufRead, BufReader, Read, Write};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::Duration;

use filch_api::paths::SocketAddress;
use serde::de::DeserializeOwned;

/// Sends a GET request. Returns the status and the body, which ends with the connection: HTTP/1.0
/// has no chunks.
pub fn open(socket: &Path, path: &str) -> std::io::Result<(String, BufReader<UnixStream>)> {
    send(socket, &format!("GET {path} HTTP/1.0\r\nHost: localhost\r\n\r\n"))
}

/// Sends JSON, and returns the whole body of the answer.
pub fn post(socket: &Path, path: &str, json: &str) -> std::io::Result<String> {
    let head = format!("Content-Type: application/json\r\nContent-Length: {}", json.len());
    let request = format!("POST {path} HTTP/1.0\r\nHost: localhost\r\n{head}\r\n\r\n{json}");
    std::io::read_to_string(send(socket, &request)?.1)
}

fn send(socket: &Path, request: &str) -> std::io::Result<(String, BufReader<UnixStream>)> {
    let mut stream = UnixStream::connect(&SocketAddress::of(socket)?)?;
    stream.set_read_timeout(Some(Duration::from_secs(20)))?;
    stream.write_all(request.as_bytes())?;
    let mut from = BufReader::new(stream);
    let (mut status, mut line) = (String::new(), String::new());
    from.read_line(&mut status)?;
    while from.read_line(&mut line)? > 2 {
        line.clear();
    }
    Ok((status, from))
}

/// Sends a GET request and decodes the answer. Any status except 200 is an error.
pub fn get<T: DeserializeOwned>(socket: &Path, path: &str) -> Result<T, String> {
    let told = |e: std::io::Error| format!("GET {path} at {}: {e}", socket.display());
    let (status, mut from) = open(socket, path).map_err(told)?;
    let mut body = String::new();
    from.read_to_string(&mut body).map_err(told)?;
    if !status.contains(" 200 ") {
        return Err(format!("GET {path}: {status}{body}"));
    }
    serde_json::from_str(&body).map_err(|e| format!("GET {path}: {e} in {body}"))
}
