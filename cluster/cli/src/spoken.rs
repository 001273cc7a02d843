//! Whether an address is reached by TLS or by plain text, and whether certificates keep a command from it.
//!
//! If one side expects TLS and the other does not, the connection may break in many ways: at once or with the first
//! call, with an error or without. So to tell people what is wrong, this calls the address itself.

#![allow(clippy::disallowed_methods, reason = "a command is a process of its own, and lives in the real world")]

use std::{io, time::Duration};

use tls::{Client, Reason, reason};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    net::TcpStream,
    time::timeout,
};
use tonic::transport::Uri;

use super::encryption::Encryption;

/// What keeps a command from reaching an address.
#[derive(Debug)]
pub(super) enum Trouble {
    /// It is reached by TLS alone.
    WantsTls,
    /// It is reached without TLS.
    WantsPlainText,
    /// One side does not accept the certificate of the other.
    Refused(Reason),
}

/// The TLS problem that keeps `client`, or a client without TLS, from reaching the address in `uri`; `None`: there is
/// none.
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

/// The first byte that comes back when a connection of HTTP/2 is begun.
async fn answer(mut stream: impl AsyncRead + AsyncWrite + Unpin) -> io::Result<u8> {
    // If the server has refused already, it does not read this, and its answer is there.
    let _ = stream.write_all(BEGINNING).await;
    let _ = stream.flush().await;
    stream.read_u8().await
}

/// Why one side refused the other by TLS; `None`: it was not by TLS.
fn refusal(error: &io::Error) -> Option<Reason> {
    let reason = Some(reason(error)).filter(|reason| !matches!(reason, Reason::NotTls | Reason::HungUp));
    reason.filter(|_| error.get_ref().is_some())
}

/// The beginning of an HTTP/2 connection, with empty settings.
const BEGINNING: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";

/// The answer begins with the length of a frame, which is short.
const FRAME: u8 = 0;

/// TLS begins a refusal so.
const ALERT: u8 = 21;

/// A server that is there answers much sooner.
const PATIENCE: Duration = Duration::from_secs(2);
