//! The published Web UI, served by the real dev server, in front of another server.

use std::{
    io::{self, Read, Write},
    net::{Shutdown, TcpListener, TcpStream},
    thread,
};

/// A proxy for a browser: pages and settings come from the UI, and all their API calls go to a server.
#[derive(Debug)]
pub struct Ui {
    address: String,
}

impl Ui {
    /// Puts the UI at `ui` in front of the server whose HTTP API is at `api`.
    ///
    /// # Panics
    ///
    /// When there is no free port.
    #[must_use]
    pub fn in_front_of(ui: &str, api: &str) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let address = listener.local_addr().expect("an address").to_string();
        let (ui, api) = (ui.to_owned(), api.to_owned());
        thread::spawn(move || {
            for client in listener.incoming().map_while(Result::ok) {
                let (ui, api) = (ui.clone(), api.clone());
                // Ignore browsers that disconnect.
                thread::spawn(move || forward(client, &ui, &api));
            }
        });
        Self { address }
    }

    /// The listen address, as `host:port`.
    #[must_use]
    pub fn address(&self) -> &str {
        &self.address
    }
}

/// Forwards one request and its response.
fn forward(mut client: TcpStream, ui: &str, api: &str) -> io::Result<()> {
    let (mut head, mut byte) = (Vec::new(), [0]);
    while !head.ends_with(b"\r\n\r\n") {
        client.read_exact(&mut byte)?;
        head.extend(byte);
    }
    let head = String::from_utf8_lossy(&head).into_owned();
    let path = head.split(' ').nth(1).unwrap_or_default();
    let is_asked = path.starts_with("/api/v1/") && !path.starts_with("/api/v1/settings");
    let mut server = TcpStream::connect(if is_asked { api } else { ui })?;
    let own = ["connection:", "accept:", "accept-encoding:"];
    for line in
        head.trim_end().split("\r\n").filter(|line| !own.iter().any(|own| line.to_ascii_lowercase().starts_with(own)))
    {
        write!(server, "{line}\r\n")?;
    }
    // The UI reads payloads in their full form. It normally calls through its own server, which identifies itself.
    let says = "accept: application/json+no-payload-shorthand\r\nclient-name: temporal-ui\r\nclient-version: 2.54.1";
    write!(server, "connection: close\r\n{says}\r\n\r\n")?;
    let (mut body, mut to) = (client.try_clone()?, server.try_clone()?);
    thread::spawn(move || io::copy(&mut body, &mut to));
    io::copy(&mut server, &mut client)?;
    client.shutdown(Shutdown::Both)
}
