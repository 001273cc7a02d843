//! A web server that receives POST requests.

use std::{
    collections::BTreeMap,
    io::{BufRead, BufReader, Read, Write},
    net::{TcpListener, TcpStream},
    thread,
};

/// A request.
#[derive(Clone, Debug)]
pub struct Posted {
    /// Its headers, with lower-case names.
    pub headers: BTreeMap<String, String>,
    /// Its body.
    pub body: String,
}

/// Serves requests with a status code and a JSON body for the lifetime of the process. Returns the address.
///
/// # Panics
///
/// When there is no free port.
#[must_use]
pub fn start(mut respond: impl FnMut(Posted) -> (u16, String) + Send + 'static) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = listener.local_addr().expect("bound").to_string();
    thread::spawn(move || {
        for stream in listener.incoming() {
            let mut reader = BufReader::new(stream.expect("a caller"));
            let (code, text) = respond(read(&mut reader));
            let head =
                format!("HTTP/1.1 {code} -\r\ncontent-type: application/json\r\ncontent-length: {}\r\n", text.len());
            write!(reader.get_mut(), "{head}\r\n{text}").expect("answer");
        }
    });
    address
}

fn read(reader: &mut BufReader<TcpStream>) -> Posted {
    let (mut headers, mut line) = (BTreeMap::new(), String::new());
    while reader.read_line(&mut line).expect("a header") > 2 {
        if let Some((name, value)) = line.split_once(':') {
            headers.insert(name.to_ascii_lowercase(), value.trim().to_owned());
        }
        line.clear();
    }
    let length = headers.get("content-length").map_or(0, |length| length.parse().expect("a number"));
    let mut body = vec![0; length];
    reader.read_exact(&mut body).expect("a body");
    Posted { headers, body: String::from_utf8(body).expect("text") }
}
