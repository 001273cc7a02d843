//! The `sql` section for the URL of a database. No message repeats the URL, which may have a password.

use std::collections::BTreeMap;

use percent_encoding::percent_decode_str;
use serde_json::{Value, json};
use url::Url;

pub(super) fn sql_section(store: &str) -> Result<Value, String> {
    if !store.contains("://") {
        return Ok(json!({"pluginName": "sqlite", "databaseName": store}));
    }
    let url = Url::parse(store).map_err(|error| format!("it is not a URL: {error}"))?;
    let (plugin, port) = match url.scheme() {
        "postgres" | "postgresql" => ("postgres12", 5432),
        "mysql" | "mariadb" => ("mysql8", 3306),
        _ => {
            return Err("expected a file, postgres:// or mysql://. For Cassandra, edit `persistence` afterwards".into());
        }
    };
    let plain = |text: &str| percent_decode_str(text).decode_utf8_lossy().into_owned();
    let host = url.host_str().ok_or("it has no host")?;
    let mut section = json!({
        "pluginName": plugin,
        "connectAddr": format!("{host}:{}", url.port().unwrap_or(port)),
        "databaseName": plain(url.path().trim_start_matches('/')),
        "user": plain(url.username()),
        "password": plain(url.password().unwrap_or_default()),
    });
    let (mut tls, mut mode) = (BTreeMap::<&str, Value>::new(), None);
    let mut trusts_system = false;
    for (key, value) in url.query_pairs() {
        match (&*key.replace('-', ""), &*value.to_lowercase().replace('_', "-")) {
            ("sslmode", "disable" | "disabled") => mode = Some(Mode::Plain),
            ("sslmode", "require" | "required") => mode = Some(Mode::Encrypted),
            ("sslmode", "verify-full" | "verify-identity") => mode = Some(Mode::Verified),
            ("sslmode", _) => return Err("sslmode must be disable, require or verify-full".into()),
            ("sslrootcert", "system") => trusts_system = true,
            ("sslrootcert" | "sslca", _) => _ = tls.insert("caFile", value.as_ref().into()),
            ("sslcert", _) => _ = tls.insert("certFile", value.as_ref().into()),
            ("sslkey", _) => _ = tls.insert("keyFile", value.as_ref().into()),
            _ => return Err("the valid parameters are sslmode, sslrootcert, sslcert and sslkey".into()),
        }
    }
    let is_verified = match mode {
        Some(Mode::Plain) => {
            section["tls"] = json!({"enabled": false});
            return Ok(section);
        }
        Some(Mode::Encrypted) => trusts_system,
        Some(Mode::Verified) => true,
        None if trusts_system || !tls.is_empty() => true,
        None if config::is_local_host(host) => return Ok(section),
        None => {
            return Err(
                "the database is on another machine, and the URL does not say how the connection is secured: add \
                        ?sslmode=verify-full, or accept plain text with ?sslmode=disable"
                    .into(),
            );
        }
    };
    tls.extend([("enabled", true.into()), ("enableHostVerification", is_verified.into())]);
    section["tls"] = json!(tls);
    Ok(section)
}

/// The `sslmode` of a URL.
enum Mode {
    Plain,
    Encrypted,
    Verified,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_connection_to_another_machine_is_plain_or_unverified_only_on_request() {
        let tls = |rest: &str| sql_section(&format!("postgres://u:p@{rest}")).map(|section| section["tls"].clone());
        let verified = json!({"enabled": true, "enableHostVerification": true});
        assert!(tls("db.example/m").unwrap_err().contains("sslmode=verify-full"));
        assert_eq!(tls("127.0.0.1/m"), Ok(Value::Null));
        assert_eq!(tls("db.example/m?sslmode=disable"), Ok(json!({"enabled": false})));
        assert_eq!(tls("db.example/m?sslmode=require"), Ok(json!({"enabled": true, "enableHostVerification": false})));
        for parameters in ["sslmode=verify-full", "sslrootcert=system", "sslmode=require&sslrootcert=system"] {
            assert_eq!(tls(&format!("db.example/m?{parameters}")), Ok(verified.clone()), "{parameters}");
        }
        assert_eq!(tls("db.example/m?sslrootcert=/ca.pem").unwrap()["enableHostVerification"], true);
    }
}
