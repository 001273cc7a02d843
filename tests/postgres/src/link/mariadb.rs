//! Just enough of MariaDB's protocol to recognize a commit.

use std::{io, net::TcpStream};

use super::{AmbiguousError, Protocol, read_more};

/// Errors that servers and proxies report when a session breaks, whether or not its commit succeeded.
pub const AMBIGUOUS_ERRORS: [AmbiguousError; 7] = [
    AmbiguousError { severity: "FATAL", code: "1053 08S01", text: "Server shutdown in progress" },
    AmbiguousError { severity: "FATAL", code: "1927 70100", text: "Connection was killed" },
    AmbiguousError { severity: "FATAL", code: "2013 HY000", text: "Lost connection to server during query" },
    AmbiguousError { severity: "ERROR", code: "2006 HY000", text: "Server has gone away" },
    AmbiguousError { severity: "ERROR", code: "1180 HY000", text: "Got error 5 during COMMIT" },
    AmbiguousError { severity: "ERROR", code: "1317 70100", text: "Query execution was interrupted" },
    AmbiguousError {
        severity: "ERROR",
        code: "1969 70100",
        text: "Query execution was interrupted (max_statement_time exceeded)",
    },
];

/// This protocol needs no state.
pub(super) struct Client;

impl Protocol for Client {
    fn read_client(&mut self, from: &mut TcpStream) -> io::Result<Result<Vec<u8>, Vec<u8>>> {
        read_packet(from).map(Ok)
    }

    fn is_commit(&mut self, message: &[u8]) -> bool {
        message.get(4..) == Some(b"\x03COMMIT")
    }

    fn read_server(from: &mut TcpStream) -> io::Result<Vec<u8>> {
        read_packet(from)
    }

    /// The response to a commit is a single packet.
    fn is_last(_: &[u8]) -> bool {
        true
    }

    fn encode_error(injected: AmbiguousError, _: &[u8]) -> Vec<u8> {
        let (number, state) = injected.code.split_once(' ').expect("a number and a state");
        let number: u16 = number.parse().expect("a number");
        let said = [b"\xff", &number.to_le_bytes()[..], b"#", state.as_bytes(), injected.text.as_bytes()].concat();
        let length = u32::try_from(said.len()).expect("a text is short").to_le_bytes();
        [&length[..3], &[1], &said].concat()
    }
}

fn read_packet(from: &mut impl io::Read) -> io::Result<Vec<u8>> {
    let mut packet = Vec::new();
    read_more(from, &mut packet, 4)?;
    let length = u32::from_le_bytes([packet[0], packet[1], packet[2], 0]);
    read_more(from, &mut packet, usize::try_from(length).expect("a packet fits into memory"))?;
    Ok(packet)
}
