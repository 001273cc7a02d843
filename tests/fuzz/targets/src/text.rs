//! Text written by people: configurations and list filters.

use replicator::search::Names;
use store::visibility::{filter, token};

/// A configuration file, of either kind.
pub fn config(data: &[u8]) {
    if let Ok(text) = str::from_utf8(data) {
        let _ = config::parse(text, None);
        let _ = config::Dynamic::parse(text);
    }
}

/// A list filter, followed by a zero byte and its page token.
pub fn filter(data: &[u8]) {
    let (query, page) = match data.iter().position(|byte| *byte == 0) {
        Some(end) => (&data[..end], &data[end + 1..]),
        None => (data, &[][..]),
    };
    let Ok(query) = str::from_utf8(query) else { return };
    let registered = [("Keyword01".to_owned(), "Colour".to_owned()), ("Text01".to_owned(), "Note".to_owned())].into();
    if let Ok(query) = filter::parse(query, Names::new(&registered)) {
        let _ = token::decode(page, &query);
    }
}
