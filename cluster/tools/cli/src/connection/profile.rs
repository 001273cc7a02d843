//! The profiles of the `temporal` CLI and the SDKs, in `temporal.toml`. A profile supplies the defaults of the options that
//! have a `TEMPORAL_*` variable, so options and variables take precedence.

use std::{collections::BTreeMap, env, fs, io, path::PathBuf};

use clap::{ArgMatches, FromArgMatches};
use serde::Deserialize;

use crate::output::CONNECTION_HEADING;

/// Selects a profile.
#[derive(Clone, Debug, Default, clap::Args)]
pub(crate) struct ProfileOptions {
    /// Profile of the `temporal` CLI that has the address, the namespace and the credentials. [default: default]
    #[arg(help_heading = CONNECTION_HEADING, long, env = "TEMPORAL_PROFILE", value_name = "NAME")]
    profile: Option<String>,
    /// File with the profiles. [default: temporalio/temporal.toml in the user's configuration folder]
    #[arg(help_heading = CONNECTION_HEADING, long, env = "TEMPORAL_CONFIG_FILE", value_name = "FILE")]
    config_file: Option<PathBuf>,
    /// Read no profile.
    #[arg(help_heading = CONNECTION_HEADING, long)]
    disable_config_file: bool,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct File {
    profile: BTreeMap<String, Profile>,
}

#[derive(Default, Deserialize)]
struct Profile {
    address: Option<String>,
    /// Several addresses, which replace `address`. The `temporal` CLI and the SDKs take only one, and ignore this key.
    meridian_addresses: Option<Vec<String>>,
    namespace: Option<String>,
    api_key: Option<String>,
    tls: Option<Tls>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Tls {
    disabled: bool,
    client_cert_path: Option<String>,
    client_cert_data: Option<String>,
    client_key_path: Option<String>,
    client_key_data: Option<String>,
    server_ca_cert_path: Option<String>,
    server_ca_cert_data: Option<String>,
    server_name: Option<String>,
    disable_host_verification: bool,
}

/// Values by the name of the variable that they stand in for.
pub type Defaults = BTreeMap<&'static str, String>;

/// Reads the profile that a command line selects. Commands that call no server have none.
///
/// # Errors
///
/// The file is invalid, or a file or profile that was named does not exist.
pub fn defaults(matches: &ArgMatches) -> Result<Defaults, String> {
    if let Some((_, inner)) = matches.subcommand() {
        return defaults(inner);
    }
    let has_options = matches.ids().any(|id| id == "disable_config_file");
    let options = has_options.then(|| ProfileOptions::from_arg_matches(matches).ok()).flatten();
    let Some(ProfileOptions { profile, config_file, disable_config_file: false }) = options else {
        return Ok(Defaults::new());
    };
    let path = config_file.clone().or_else(default_path).unwrap_or_default();
    let text = match fs::read(&path) {
        Err(error)
            if config_file.is_none()
                && [io::ErrorKind::NotFound, io::ErrorKind::PermissionDenied].contains(&error.kind()) =>
        {
            Ok(String::new())
        }
        read => read
            .map_err(|error| format!("cannot be read: {error}"))
            .and_then(|bytes| config::decode_text(bytes).map_err(|it| it.to_string())),
    };
    text.and_then(|text| parse(&text, profile.as_deref())).map_err(|problem| format!("{} {problem}", path.display()))
}

fn parse(text: &str, name: Option<&str>) -> Result<Defaults, String> {
    // The parser's own message quotes the line, which may have a secret.
    let mut file: File = toml::from_str(text).map_err(|error| {
        let line = text.get(..error.span().map_or(0, |span| span.start)).unwrap_or_default().matches('\n').count() + 1;
        format!("is invalid in line {line}: {}", error.message())
    })?;
    let Profile { address, meridian_addresses, namespace, api_key, tls } = match name {
        None | Some("default") => file.profile.remove("default").unwrap_or_default(),
        Some(name) => file.profile.remove(name).ok_or_else(|| format!("has no profile {name:?}"))?,
    };
    // An API key implies TLS.
    let tls = tls.or_else(|| api_key.as_ref().map(|_| Tls::default())).filter(|it| !it.disabled);
    let (is_secured, tls) = (tls.is_some(), tls.unwrap_or_default());
    let all = [
        ("TEMPORAL_ADDRESS", meridian_addresses.map(|all| all.join(",")).or(address)),
        ("TEMPORAL_NAMESPACE", namespace),
        ("TEMPORAL_API_KEY", api_key),
        ("TEMPORAL_TLS", is_secured.then(|| "true".into())),
        ("TEMPORAL_TLS_CLIENT_CERT_PATH", tls.client_cert_path),
        ("TEMPORAL_TLS_CLIENT_CERT_DATA", tls.client_cert_data),
        ("TEMPORAL_TLS_CLIENT_KEY_PATH", tls.client_key_path),
        ("TEMPORAL_TLS_CLIENT_KEY_DATA", tls.client_key_data),
        ("TEMPORAL_TLS_SERVER_CA_CERT_PATH", tls.server_ca_cert_path),
        ("TEMPORAL_TLS_SERVER_CA_CERT_DATA", tls.server_ca_cert_data),
        ("TEMPORAL_TLS_SERVER_NAME", tls.server_name),
        ("TEMPORAL_TLS_DISABLE_HOST_VERIFICATION", tls.disable_host_verification.then(|| "true".into())),
    ];
    Ok(all.into_iter().filter_map(|(name, value)| Some((name, value.filter(|it| !it.is_empty())?))).collect())
}

fn default_path() -> Option<PathBuf> {
    let variable = |name| env::var_os(name).filter(|it| !it.is_empty()).map(PathBuf::from);
    let folder = match cfg!(target_os = "macos") {
        true => variable("HOME")?.join("Library/Application Support"),
        false => variable("XDG_CONFIG_HOME").or_else(|| Some(variable("HOME")?.join(".config")))?,
    };
    Some(folder.join("temporalio/temporal.toml"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_profile_stands_in_for_variables() {
        let text = "[profile.default]\naddress = 'a:1'\n[profile.cloud]\napi_key = 'k'\n\
                    [profile.plain]\napi_key = 'k'\ntls = {disabled = true, server_name = 'x'}\n";
        let names = |profile| parse(text, profile).map(|all| Vec::from_iter(all.into_keys()).join(" "));
        assert_eq!(names(None).unwrap(), "TEMPORAL_ADDRESS");
        assert_eq!(names(Some("cloud")).unwrap(), "TEMPORAL_API_KEY TEMPORAL_TLS");
        assert_eq!(names(Some("plain")).unwrap(), "TEMPORAL_API_KEY");
        assert_eq!(names(Some("west")).unwrap_err(), r#"has no profile "west""#);
    }

    #[test]
    fn several_addresses_replace_the_one_that_other_programs_read() {
        let text = "[profile.default]\naddress = 'a:1'\nmeridian_addresses = ['a:1', 'b:1']\n";
        assert_eq!(parse(text, None).unwrap()["TEMPORAL_ADDRESS"], "a:1,b:1");
    }

    #[test]
    fn an_error_names_its_line_and_no_secret() {
        let error = parse("[profile.default]\napi_key = 'secret\n", None).unwrap_err();
        assert!(error.starts_with("is invalid in line 2") && !error.contains("secret"), "{error}");
    }
}
