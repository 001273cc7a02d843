//! Decodes text files. A file is UTF-8, unless its byte order mark (BOM) says that it is UTF-16.

use encoding_rs::UTF_8;

/// The text of a file, without its BOM.
///
/// # Errors
///
/// The bytes are not valid in their encoding, which the message names.
pub fn decode_text(bytes: impl AsRef<[u8]>) -> Result<String, String> {
    let (text, encoding, is_malformed) = UTF_8.decode(bytes.as_ref());
    if is_malformed { Err(format!("is not {} text", encoding.name())) } else { Ok(text.into_owned()) }
}

/// Like [`decode_text`], but replaces invalid bytes. It is for a file of which only a part is parsed.
#[must_use]
pub fn decode_text_lossy(bytes: &[u8]) -> String {
    UTF_8.decode(bytes).0.into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_byte_order_mark_selects_the_encoding() {
        for bytes in [&b"a\xc3\xa9"[..], b"\xef\xbb\xbfa\xc3\xa9", b"\xff\xfea\0\xe9\0", b"\xfe\xff\0a\0\xe9"] {
            assert_eq!(decode_text(bytes).as_deref(), Ok("a\u{e9}"), "{bytes:?}");
            assert_eq!(decode_text_lossy(bytes), "a\u{e9}", "{bytes:?}");
        }
        assert_eq!(decode_text(b"").as_deref(), Ok(""));
    }

    #[test]
    fn invalid_bytes_are_refused_with_the_name_of_the_encoding() {
        assert_eq!(decode_text(b"a: \xe9").unwrap_err(), "is not UTF-8 text");
        assert_eq!(decode_text(b"\xff\xfea\0:").unwrap_err(), "is not UTF-16LE text");
        assert_eq!(decode_text_lossy(b"\xe9 a"), "\u{fffd} a");
    }
}
