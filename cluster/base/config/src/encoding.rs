//! Decodes text files, whichever editor saved them.

/// Decodes `bytes` as UTF-8, without the byte order mark (BOM) that some editors write.
///
/// # Errors
///
/// What is wrong with the encoding, and how to fix it.
pub fn decode_text(bytes: Vec<u8>) -> Result<String, String> {
    String::from_utf8(strip_bom(bytes)?)
        .map_err(|error| format!("is not UTF-8 text: byte {} is wrong", error.utf8_error().valid_up_to() + 1))
}

/// Removes the BOM from `bytes`, for text of which only a part is parsed.
///
/// # Errors
///
/// The text is UTF-16, in which a parser would find nothing.
pub fn strip_bom(mut bytes: Vec<u8>) -> Result<Vec<u8>, String> {
    if is_utf16(&bytes) {
        return Err("is UTF-16 text; save it as UTF-8".to_owned());
    }
    if bytes.starts_with(UTF_8_BOM) {
        bytes.drain(..UTF_8_BOM.len());
    }
    Ok(bytes)
}

/// Detects UTF-16 by its BOM, or by the zero byte in its first character.
fn is_utf16(bytes: &[u8]) -> bool {
    bytes.starts_with(&[0xff, 0xfe]) || bytes.starts_with(&[0xfe, 0xff]) || bytes.iter().take(2).any(|byte| *byte == 0)
}

/// The UTF-8 BOM.
const UTF_8_BOM: &[u8] = "\u{feff}".as_bytes();

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts() {
        let check = |bytes: &[u8], expected: Result<&str, &str>| {
            let read = decode_text(bytes.to_vec());
            assert_eq!(read.as_ref().map(String::as_str).map_err(String::as_str), expected, "{bytes:?}");
        };
        let utf16 = Err("is UTF-16 text; save it as UTF-8");
        check(b"", Ok(""));
        check("a: \u{e9}".as_bytes(), Ok("a: \u{e9}"));
        check(b"\xef\xbb\xbfa: 1", Ok("a: 1"));
        check(b"a: \xe9", Err("is not UTF-8 text: byte 4 is wrong"));
        for bytes in [&b"\xff\xfea\0"[..], b"\xfe\xff\0a", b"a\0:\0", b"\0a\0:"] {
            check(bytes, utf16);
        }
    }
}
