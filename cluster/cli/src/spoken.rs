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

use super::encryption::Encryption;

/// A TLS problem that prevents a command from connecting.
#[derive(Debug)]
pub(super) enum Trouble {
    /// The server accepts only TLS.
    WantsTls,
    /// The server accepts only plaintext.
    WantsPlainText,
    /// One side rejects the other's certificate.
    Refused(Reason),
}

/// The TLS problem, if any, that prevents `client` (a plaintext client if `None`) from connecting to `uri`.
pub(super) async fn trouble_at(uri: &Uri, client: Option<&Client>) -> Option<Trouble> {
    let (host, port) = (uri.host()?, uri.port_u16()?);
    let to = (host.trim_matches(['[', ']']), port);
    let trouble = async {
        match client {
            None => trouble_without_tls(to).await,
            Some(client) => trouble_by_tls(to, client).await,
        }
    };
    timeout(PATIENCE, trouble).await.ok()?
}

async fn trouble_without_tls(to: (&str, u16)) -> Option<Trouble> {
    let is_tls = match answer(TcpStream::connect(to).await.ok()?).await {
        Ok(FRAME) => false,
        Ok(ALERT) => true,
        // Many servers that expect TLS just close the connection.
        _ => {
            let anybody = Encryption::with_anybody().client().ok()??;
            answer_by_tls(to, &anybody).await.map_or_else(|error| refusal(&error).is_some(), |_| true)
        }
    };
    is_tls.then_some(Trouble::WantsTls)
}

async fn trouble_by_tls(to: (&str, u16), client: &Client) -> Option<Trouble> {
    let error = answer_by_tls(to, client).await.err()?;
    if let Some(reason) = refusal(&error) {
        return Some(Trouble::Refused(reason));
    }
    let is_plain = answer(TcpStream::connect(to).await.ok()?).await.ok()? == FRAME;
    is_plain.then_some(Trouble::WantsPlainText)
}

async fn answer_by_tls(to: (&str, u16), client: &Client) -> io::Result<u8> {
    answer(client.connect(to.0, TcpStream::connect(to).await?).await?).await
}

/// Send the HTTP/2 connection preface and return the first byte of the response.
async fn answer(mut stream: impl AsyncRead + AsyncWrite + Unpin) -> io::Result<u8> {
    // If the server has already rejected the connection, the write may fail, but its response can still be read.
    let _ = stream.write_all(BEGINNING).await;
    let _ = stream.flush().await;
    stream.read_u8().await
}

/// Why the TLS handshake was rejected; `None` if the error did not come from TLS.
fn refusal(error: &io::Error) -> Option<Reason> {
    let reason = Some(reason(error)).filter(|reason| !matches!(reason, Reason::NotTls | Reason::HungUp));
    reason.filter(|_| error.get_ref().is_some())
}

/// The HTTP/2 connection preface, with an empty settings frame.
const BEGINNING: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";

/// First byte of an HTTP/2 response: the high byte of the length of a short frame.
const FRAME: u8 = 0;

/// First byte of a TLS alert record.
const ALERT: u8 = 21;

/// Timeout for the probe. A running server responds much sooner.
const PATIENCE: Duration = Duration::from_secs(2);
