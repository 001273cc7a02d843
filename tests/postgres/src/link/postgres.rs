//! Just enough of PostgreSQL's protocol to recognize a commit, and to reject what PgBouncer rejects.

use std::{collections::BTreeSet, io, net::TcpStream};

use super::{AmbiguousError, Protocol, read_more};

/// The state of a client connection.
#[derive(Default)]
pub(super) struct Client {
    has_begun: bool,
    /// Names of prepared statements that write.
    writes: BTreeSet<Vec<u8>>,
}

/// Errors that servers and poolers report when a session breaks, whether or not its commit succeeded.
pub const AMBIGUOUS_ERRORS: [AmbiguousError; 8] = [
    AmbiguousError { severity: "PANIC", code: "58030", text: "could not fsync file: Input/output error" },
    AmbiguousError { severity: "FATAL", code: "57P01", text: "terminating connection due to administrator command" },
    AmbiguousError { severity: "FATAL", code: "53200", text: "out of memory" },
    AmbiguousError { severity: "FATAL", code: "08P01", text: "server conn crashed?" },
    AmbiguousError { severity: "ERROR", code: "08006", text: "connection failure" },
    AmbiguousError { severity: "ERROR", code: "40003", text: "statement completion unknown" },
    AmbiguousError {
        severity: "ERROR",
        code: "57P02",
        text: "terminating connection because of crash of another server process",
    },
    AmbiguousError { severity: "ERROR", code: "XX000", text: "unable to read data from the backend" },
];

/// The accepted startup parameters.
const KNOWN: [&str; 7] =
    ["user", "database", "client_encoding", "datestyle", "timezone", "standard_conforming_strings", "application_name"];

/// The prefix of the single statement that writes a group of transactions.
const WRITE: &[u8] = b"WITH owned";

impl Protocol for Client {
    fn read_client(&mut self, from: &mut TcpStream) -> io::Result<Result<Vec<u8>, Vec<u8>>> {
        if self.has_begun {
            return read_message(from).map(Ok);
        }
        self.has_begun = true;
        let mut message = Vec::new();
        read_more(from, &mut message, 4)?;
        let length = length(&message);
        read_more(from, &mut message, length - 4)?;
        let mut parts = message[8..].split(|byte| *byte == 0).map(String::from_utf8_lossy);
        while let Some(name) = parts.next().filter(|name| !name.is_empty()) {
            if !KNOWN.contains(&name.to_lowercase().as_str()) {
                let text = format!("unsupported startup parameter: {name}");
                return Ok(Err(error("FATAL", "08P01", &text)));
            }
            parts.next();
        }
        Ok(Ok(message))
    }

    fn is_commit(&mut self, message: &[u8]) -> bool {
        let mut parts = message.get(5..).unwrap_or_default().split(|byte| *byte == 0);
        match (message[0], parts.next(), parts.next()) {
            (b'P', Some(name), Some(text)) if text.starts_with(WRITE) => {
                self.writes.insert(name.to_vec());
                false
            }
            (b'B', _, Some(name)) => self.writes.contains(name),
            _ => false,
        }
    }

    fn read_server(from: &mut TcpStream) -> io::Result<Vec<u8>> {
        read_message(from)
    }

    /// The server is ready for the next statement.
    fn is_last(message: &[u8]) -> bool {
        message[0] == b'Z'
    }

    fn encode_error(injected: AmbiguousError, end: &[u8]) -> Vec<u8> {
        [&error(injected.severity, injected.code, injected.text), end].concat()
    }
}

fn read_message(from: &mut impl io::Read) -> io::Result<Vec<u8>> {
    let mut message = Vec::new();
    read_more(from, &mut message, 5)?;
    let length = length(&message[1..]);
    read_more(from, &mut message, length - 4)?;
    Ok(message)
}

fn length(bytes: &[u8]) -> usize {
    let length = u32::from_be_bytes([bytes[0], bytes[1], bytes[2], bytes[3]]);
    usize::try_from(length).expect("a message fits into memory").max(4)
}

fn error(severity: &str, code: &str, text: &str) -> Vec<u8> {
    let fields = format!("S{severity}\0V{severity}\0C{code}\0M{text}\0\0");
    let length = u32::try_from(fields.len() + 4).expect("a text is short");
    [b"E", &length.to_be_bytes()[..], fields.as_bytes()].concat()
}
