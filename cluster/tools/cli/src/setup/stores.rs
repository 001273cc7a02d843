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
    let mut section = json!({
        "pluginName": plugin,
        "connectAddr": format!("{}:{}", url.host_str().ok_or("it has no host")?, url.port().unwrap_or(port)),
        "databaseName": plain(url.path().trim_start_matches('/')),
        "user": plain(url.username()),
        "password": plain(url.password().unwrap_or_default()),
    });
    let mut tls = BTreeMap::<&str, Value>::new();
    for (key, value) in url.query_pairs() {
        match (&*key.replace('-', ""), &*value.to_lowercase().replace('_', "-")) {
            ("sslmode", "disable" | "disabled") => tls.insert("enabled", false.into()),
            ("sslmode", "require" | "required") => tls.insert("enabled", true.into()),
            ("sslmode", "verify-full" | "verify-identity") => tls.insert("enableHostVerification", true.into()),
            ("sslmode", _) => return Err("sslmode must be disable, require or verify-full".into()),
            ("sslrootcert" | "sslca", _) => tls.insert("caFile", value.as_ref().into()),
            ("sslcert", _) => tls.insert("certFile", value.as_ref().into()),
            ("sslkey", _) => tls.insert("keyFile", value.as_ref().into()),
            _ => return Err("the valid parameters are sslmode, sslrootcert, sslcert and sslkey".into()),
        };
    }
    if !tls.is_empty() && *tls.entry("enabled").or_insert(true.into()) == true {
        section["tls"] = json!(tls);
    }
    Ok(section)
}
