//! The files that follow from a [`Record`].

use std::{collections::BTreeSet, net::SocketAddr};

use askama::Template;
use os::Failed;
use serde_json::Value;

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
        if let Some(store) = store {
            folders.add_secret(name, "cluster.yaml", &text);
            folders.add(name, "dynamic.yaml", DYNAMIC);
            let escaped =
                ['\\', '"', '$', '`'].iter().fold(store.to_owned(), |text, it| text.replace(*it, &format!("\\{it}")));
            let variables =
                format!("# The database that meridian-backup.service backs up.\nMERIDIAN_STORE=\"{escaped}\"\n");
            folders.add_secret(name, "backup.env", &variables);
        } else {
            folders.add(name, "witness.yaml", &text);
        }
        Ok(text)
    }

    /// The command that starts a place.
    pub(super) fn start_command(&self, name: &str) -> String {
        let (command, file) =
            if self.is_region(name) { ("server", "cluster.yaml") } else { ("witness", "witness.yaml") };
        format!("meridian {command} --config {}", self.config_dir.join(file).display())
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
        let profiles = if client.role == Role::Operator {
            let all = Vec::from_iter(self.regions.iter().map(Place::address)).join(",");
            let each = self.regions.iter().map(|it| (it.name.as_str(), it.address()));
            [("default", all)].into_iter().chain(each).collect()
        } else {
            vec![("default", self.proxy.listen.to_string())]
        };
        // The profiles have their certificates inline, so that they work from any folder.
        let [namespace, ca, certificate, key] =
            [&self.namespaces[0], &self.trusted(), &identity.certificate, &identity.key].map(|it| quoted(it));
        let profile = |(profile, address): &(&str, String)| {
            format!(
                "[profile.{profile}]\naddress = \"{address}\"\nnamespace = {namespace}\n\n\
                 [profile.{profile}.tls]\nserver_name = \"{SERVER_NAME}\"\nserver_ca_cert_data = {ca}\n\
                 client_cert_data = {certificate}\nclient_key_data = {key}\n"
            )
        };
        folders.add_secret(name, "temporal.toml", &Vec::from_iter(profiles.iter().map(profile)).join("\n"));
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

    /// The entry of `global.tls.remoteClusters` for a place.
    pub(super) fn tls_entry(&self, place: &Place) -> String {
        let [certificate, key, ca] = ["tls.crt", "tls.key", "ca.crt"].map(|it| self.path(it));
        format!(
            "      \"{}\":\n        server: {{certFile: {certificate}, keyFile: {key}}}\n        \
             client: {{rootCaFiles: [{ca}], serverName: \"{}\"}}\n",
            place.address(),
            place.name
        )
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

/// A string in YAML or TOML.
fn quoted(text: &str) -> String {
    Value::from(text).to_string()
}

const DYNAMIC: &str = "\
# Changes take effect without a restart, except for this one. It returns clients to the nearest cluster after an outage.
frontend.keepAliveMaxConnectionAge: [{value: 5m}]
";
