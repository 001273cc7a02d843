//! The files that follow from a [`Record`].

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    path::Path,
};

use askama::Template;
use os::Failed;
use replicator_types::command_line::CommandLine;
use serde::{Serialize, Serializer};
use serde_json::Value;
use serde_saphyr::{DoubleQuoted, FlowMap};

use super::{
    authority::{Authority, Identity},
    files::Folders,
    place::Place,
    record::{self, Record, Role, SERVER_NAME},
    stores::sql_section,
};

#[derive(Template)]
#[template(path = "place.yaml", escape = "none")]
struct PlaceFile<'a> {
    record: &'a Record,
    own: &'a Place,
    failover_version: i64,
    /// `None` for a witness.
    sql: Option<Value>,
    metrics: Option<SocketAddr>,
}

/// An entry of `global.tls.remoteClusters`.
#[derive(Serialize)]
struct RemoteTls<'a> {
    server: FlowMap<OwnCertificate>,
    client: FlowMap<Trust<'a>>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct OwnCertificate {
    cert_file: String,
    key_file: String,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Trust<'a> {
    root_ca_files: [String; 1],
    server_name: DoubleQuoted<&'a str>,
}

/// A client's `temporal.toml`.
#[derive(Serialize)]
struct ProfileFile<'a> {
    #[serde(serialize_with = "in_order")]
    profile: Vec<(&'a str, Profile<'a>)>,
}

#[derive(Serialize)]
struct Profile<'a> {
    address: String,
    /// The `temporal` CLI takes only one address.
    meridian_addresses: Option<Vec<String>>,
    namespace: &'a str,
    tls: &'a ProfileTls<'a>,
}

/// The certificates are inline, so that a profile works from any folder.
#[derive(Serialize)]
struct ProfileTls<'a> {
    server_name: &'a str,
    server_ca_cert_data: &'a str,
    client_cert_data: &'a str,
    client_key_data: &'a str,
}

/// What a new region has of its own.
pub(super) struct NewRegion<'a> {
    pub(super) store: Option<&'a str>,
    pub(super) failover_version: i64,
}

impl Record {
    /// Adds the configuration of a region, or else of a witness, and returns its text.
    pub(super) fn add_configuration(
        &self,
        folders: &mut Folders,
        own: &Place,
        region: Option<&NewRegion<'_>>,
    ) -> Result<String, Failed> {
        let (name, store) = (&own.name, region.map(|it| it.store.unwrap_or("meridian.db")));
        let sql = store.map(sql_section).transpose().map_err(|why| Failed(format!("--store {name}: {why}")))?;
        let failover_version = region.map_or(0, |it| it.failover_version);
        let file = PlaceFile { record: self, own, failover_version, sql, metrics: self.metrics(own) };
        let text = file.render().expect("the template renders plain data");
        let problems =
            if store.is_some() { config::parse(&text, None).err() } else { config::parse_witness(&text).err() };
        if let Some(problem) = problems.iter().flatten().next() {
            return Err(Failed(format!("the configuration of {name} would be invalid: {problem}")));
        }
        if store.is_some() {
            folders.add_secret(name, "cluster.yaml", &text);
            folders.add(name, "dynamic.yaml", DYNAMIC);
        } else {
            folders.add(name, "witness.yaml", &text);
        }
        Ok(text)
    }

    /// The command that starts a place.
    pub(super) fn start_command(&self, name: &str) -> String {
        let (command, file) =
            if self.is_region(name) { ("server", "cluster.yaml") } else { ("witness", "witness.yaml") };
        CommandLine::new(command).option("--config", self.config_dir.join(file).display()).into()
    }

    /// The certificate of a place or a client. Without a `key`, it gets a new one.
    pub(super) fn issue(&self, authority: &Authority, name: &str, key: Option<&str>) -> Result<Identity, Failed> {
        let Some(place) = self.places().find(|it| it.name == name) else {
            // The servers know the name of the role, so they need no new entry in `certificatePermissions`.
            let role = match self.clients.iter().find(|it| it.name == name).map(|it| it.role) {
                Some(Role::Application) => Some(record::APPLICATION),
                Some(Role::Operator) => Some(record::OPERATOR),
                Some(Role::Custom) | None => None,
            };
            let names = role.filter(|role| *role != name).map(|role| vec![name.to_owned(), role.to_owned()]);
            return authority.issue_for_client(name, names.unwrap_or_default(), key);
        };
        let mut hosts = BTreeSet::from([place.name.clone(), place.host.trim_matches(['[', ']']).into()]);
        if self.is_region(name) {
            // Behind the proxy, an application does not know which cluster it has reached.
            hosts.extend([SERVER_NAME.into(), "localhost".into(), self.proxy.listen.ip().to_string()]);
        }
        authority.issue_for_member(name, hosts.into_iter().collect(), key)
    }

    /// Adds a certificate, its key and the trusted CAs. A client also gets its profiles.
    pub(super) fn add_identity(&self, folders: &mut Folders, name: &str, identity: &Identity) {
        folders.add(name, "ca.crt", &self.trusted());
        folders.add(name, "tls.crt", &identity.certificate);
        folders.add_secret(name, "tls.key", &identity.key);
        let Some(client) = self.clients.iter().find(|it| it.name == name) else { return };
        let profiles: Vec<_> = if client.role == Role::Operator {
            let all = Vec::from_iter(self.regions.iter().map(Place::address));
            let each = self.regions.iter().map(|it| (it.name.as_str(), vec![it.address()]));
            [("default", all)].into_iter().chain(each).collect()
        } else {
            vec![("default", vec![self.proxy.listen.to_string()])]
        };
        let tls = &ProfileTls {
            server_name: SERVER_NAME,
            server_ca_cert_data: &self.trusted(),
            client_cert_data: &identity.certificate,
            client_key_data: &identity.key,
        };
        let namespace = &self.namespaces[0];
        let profiles = profiles.into_iter().map(|(name, all)| {
            (
                name,
                Profile { address: all[0].clone(), meridian_addresses: (1 < all.len()).then_some(all), namespace, tls },
            )
        });
        let text = toml::to_string(&ProfileFile { profile: profiles.collect() }).expect("it is plain data");
        folders.add_secret(name, "temporal.toml", &text);
    }

    /// Adds a proxy configuration for each region to the folder of an application.
    pub(super) fn add_proxies(&self, folders: &mut Folders, application: &str) {
        for nearest in &self.regions {
            let mut order = Vec::from_iter(&self.regions);
            order.sort_by_key(|it| it.name != nearest.name);
            folders.add(application, &format!("haproxy-{}.cfg", nearest.name), &self.proxy.render(&order, None));
        }
    }

    pub(super) fn add_itself(&self, folders: &mut Folders) {
        folders.set_record(record::FILE, &(serde_json::to_string_pretty(self).expect("it is plain data") + "\n"));
    }

    /// The entry of `global.tls.remoteClusters` for a place, indented for its position in the file.
    pub(super) fn tls_entry(&self, place: &Place) -> String {
        remote_tls(&self.config_dir, place).lines().map(|line| ["      ", line, "\n"].concat()).collect()
    }

    /// The path at which a server finds a file of its folder, in YAML.
    fn path(&self, file: &str) -> String {
        match self.config_dir.as_os_str().is_empty() {
            true => file.to_owned(),
            false => quoted(&self.config_dir.join(file).to_string_lossy()),
        }
    }

    fn application_permissions(&self) -> Vec<String> {
        self.namespaces.iter().map(|namespace| format!("{namespace}:application")).collect()
    }
}

/// How a server whose files are in `folder` calls a place, in YAML.
fn remote_tls(folder: &Path, place: &Place) -> String {
    let [cert_file, key_file, ca] =
        ["tls.crt", "tls.key", "ca.crt"].map(|file| folder.join(file).to_string_lossy().into_owned());
    let entry = RemoteTls {
        server: FlowMap(OwnCertificate { cert_file, key_file }),
        client: FlowMap(Trust { root_ca_files: [ca], server_name: DoubleQuoted(&place.name) }),
    };
    yaml(&BTreeMap::from([(place.address(), entry)]))
}

/// A string in YAML, on one line.
fn quoted(text: &str) -> String {
    yaml(&DoubleQuoted(text)).trim_end().to_owned()
}

fn yaml(value: &impl Serialize) -> String {
    serde_saphyr::to_string(value).expect("it is plain data")
}

/// Serializes pairs as a map that keeps their order.
fn in_order<S: Serializer>(pairs: &[(&str, Profile<'_>)], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_map(pairs.iter().map(|(name, profile)| (name, profile)))
}

const DYNAMIC: &str = "\
# Changes take effect without a restart, except for this one. It returns clients to the nearest cluster after an outage.
frontend.keepAliveMaxConnectionAge: [{value: 5m}]
";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_entry_of_a_place_has_three_lines() {
        let expected = "\
\"b.example:7233\":
  server: {certFile: /etc/m/tls.crt, keyFile: /etc/m/tls.key}
  client: {rootCaFiles: [/etc/m/ca.crt], serverName: \"b\"}
";
        assert_eq!(remote_tls(Path::new("/etc/m"), &Place::parse("b=b.example:7233").unwrap()), expected);
    }

    #[test]
    fn odd_texts_are_read_back() {
        let place = Place::parse("no=[::1]:7233").unwrap();
        for text in ["a, b", "{a}: [b] #c", "\"a\\\n'", "null", &"long ".repeat(40)] {
            let entry: Value = serde_saphyr::from_str(&remote_tls(Path::new(text), &place)).unwrap();
            assert_eq!(entry["[::1]:7233"]["server"]["keyFile"], format!("{text}/tls.key"));
            assert_eq!(entry["[::1]:7233"]["client"]["rootCaFiles"][0], format!("{text}/ca.crt"));
            assert_eq!(serde_saphyr::from_str::<Value>(&format!("{}: 1", quoted(text))).unwrap()[text], 1);
        }
    }

    #[test]
    fn profiles_keep_their_order_and_the_lines_of_their_certificates() {
        let tls =
            &ProfileTls { server_name: "s", server_ca_cert_data: "c\na\n", client_cert_data: "", client_key_data: "" };
        let profile = ["default", "a"]
            .map(|name| (name, Profile { address: "h:1".into(), meridian_addresses: None, namespace: "shop", tls }));
        let text = toml::to_string(&ProfileFile { profile: profile.into() }).unwrap();
        let start = "[profile.default]\naddress = \"h:1\"\nnamespace = \"shop\"\n\n[profile.default.tls]\n\
                     server_name = \"s\"\nserver_ca_cert_data = \"\"\"\nc\na\n\"\"\"\n";
        assert!(text.starts_with(start) && text.contains("\n\n[profile.a]\n"), "{text}");
    }
}
