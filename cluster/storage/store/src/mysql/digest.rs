//! MD5 for lock names and database fingerprints. Earlier releases used the server's function, which MySQL 9 does not
//! have.

use md5::{Digest as _, Md5};
use sqlx::MySqlConnection;

use crate::table::Columns as _;

/// Equivalent to `MD5(DATABASE())`.
pub(crate) async fn of_database(connection: &mut MySqlConnection) -> Result<String, sqlx::Error> {
    let row = sqlx::query("SELECT CAST(DATABASE() AS BINARY)").fetch_one(connection).await?;
    Ok(format!("{:032x}", md5(row.blob(0)?.unwrap_or_default())))
}

/// The first 15 hexadecimal digits of the digest, as a number.
pub(crate) fn number(text: &[u8]) -> i64 {
    i64::try_from(md5(text) >> 68).expect("60 bits")
}

fn md5(text: &[u8]) -> u128 {
    u128::from_be_bytes(Md5::digest(text).into())
}

#[cfg(test)]
mod tests {
    /// The digest is one of the examples of RFC 1321.
    #[test]
    fn a_number_is_the_beginning_of_the_digest() {
        assert_eq!(super::number(b"abc"), 0x900_1509_83cd_24fb);
    }
}
