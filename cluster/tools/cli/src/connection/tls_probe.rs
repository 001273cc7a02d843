//! Probes whether an address expects TLS or plaintext, and whether a certificate problem prevents connecting.
//!
//! If only one side expects TLS, the connection can break in many ways: immediately or on the first call, with or
//! without an error. To give an accurate diagnosis, this module opens its own connection to the address.

#![allow(clippy::disallowed_methods, reason = "CLI commands run as separate processes, never in the simulator")]

use std::{io, time::Duration};

use tls::{Client, Reason, reason};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    net::TcpStream,
    time::timeout,
};
use tonic::transport::Uri;

use crate::{connection::encryption::Encryption, connection::encryption::TlsProblem};

/// The TLS problem, if any, that prevents `client` (a plaintext client if `None`) from connecting to `uri`.
pub(crate) async fn diagnose(uri: &Uri, client: Option<&Client>) -> Option<TlsProblem> {
    let (host, port) = (uri.host()?, uri.port_u16()?);
    let to = (host.trim_matches(['[', ']']), port);
    let diagnosis = async {
        match client {
            None => diagnose_plaintext(to).await,
            Some(client) => diagnose_tls(to, client).await,
        }
    };
    timeout(PROBE_TIMEOUT, diagnosis).await.ok()?
}

async fn diagnose_plaintext(to: (&str, u16)) -> Option<TlsProblem> {
    let is_tls = match first_byte(TcpStream::connect(to).await.ok()?).await {
        Ok(FRAME) => false,
        Ok(ALERT) => true,
        // Many servers that expect TLS just close the connection.
        _ => {
            let unverified = Encryption::accept_any_certificate().client().ok()??;
            first_byte_over_tls(to, &unverified).await.map_or_else(|error| refusal(&error).is_some(), |_| true)
        }
    };
    is_tls.then_some(TlsProblem::RequiresTls)
}

async fn diagnose_tls(to: (&str, u16), client: &Client) -> Option<TlsProblem> {
    let error = first_byte_over_tls(to, client).await.err()?;
    if let Some(reason) = refusal(&error) {
        return Some(TlsProblem::Refused(reason));
    }
    let is_plain = first_byte(TcpStream::connect(to).await.ok()?).await.ok()? == FRAME;
    is_plain.then_some(TlsProblem::RequiresPlaintext)
}

async fn first_byte_over_tls(to: (&str, u16), client: &Client) -> io::Result<u8> {
    first_byte(client.connect(to.0, TcpStream::connect(to).await?).await?).await
}

/// Send the HTTP/2 connection preface and return the first byte of the response.
async fn first_byte(mut stream: impl AsyncRead + AsyncWrite + Unpin) -> io::Result<u8> {
    // If the server has already rejected the connection, the write may fail, but its response can still be read.
    let _ = stream.write_all(HTTP2_PREFACE).await;
    let _ = stream.flush().await;
    stream.read_u8().await
}

/// Why the TLS handshake was rejected; `None` if the error did not come from TLS.
fn refusal(error: &io::Error) -> Option<Reason> {
    let reason = Some(reason(error)).filter(|reason| !matches!(reason, Reason::NotTls | Reason::HungUp));
    reason.filter(|_| error.get_ref().is_some())
}

/// The HTTP/2 connection preface, with an empty settings frame.
const HTTP2_PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";

/// First byte of an HTTP/2 response: the high byte of the length of a short frame.
const FRAME: u8 = 0;

/// First byte of a TLS alert record.
const ALERT: u8 = 21;

/// Timeout for the probe. A running server responds much sooner.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
