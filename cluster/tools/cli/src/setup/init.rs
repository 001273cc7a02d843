//! `meridian init`: a folder for each place of a new deployment.

use std::{collections::BTreeSet, fmt, net::SocketAddr, path::PathBuf, time::Duration};

use askama::Template;
use clap::ValueEnum;
use os::Failed;
use reports::{table::Table, time};
use serde::Serialize;
use serde_json::Value;

use super::{
    certificates::{Authority, Identity},
    files::Folders,
    haproxy::ProxyOptions,
    place::{Place, is_label},
    stores::sql_section,
};
use crate::{
    CommandResult, Output,
    policy::{Detection, Durability},
};

/// Write the configuration and certificates of a new deployment: a folder for each place. Started from them in any order, the
/// servers connect over mTLS, form the quorum and register the namespaces. Nothing is overwritten.
#[derive(Debug, clap::Args)]
pub struct Init {
    /// Where the folders are created.
    folder: PathBuf,
    /// A cluster, and its gRPC address as the other places and the applications reach it. Give at least two; namespaces start in
    /// the first. Its HTTP and metrics ports are PORT + 10 and PORT + 20, unless they follow after commas.
    #[arg(long = "region", value_name = "NAME=HOST:PORT", value_parser = Place::parse, required = true)]
    regions: Vec<Place>,
    /// A witness at another site. Two regions need one to fail over automatically.
    #[arg(long = "witness", value_name = "NAME=HOST:PORT", value_parser = Place::parse)]
    witnesses: Vec<Place>,
    /// The database of a region: a postgres:// or mysql:// URL, or a SQLite file. [default: meridian.db in its folder]
    #[arg(long = "store", value_name = "NAME=URL")]
    stores: Vec<String>,
    /// A namespace that all regions have. May be repeated.
    #[arg(short, long = "namespace", value_name = "NAME", default_value = "default", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    namespaces: Vec<String>,
    /// How long the namespaces keep closed runs.
    #[arg(long, value_name = "TIME", default_value = "3d", value_parser = time::parse)]
    retention: Duration,
    /// Protect the namespaces from deletion, as `meridian protect` does.
    #[arg(long)]
    protect: bool,
    /// As for `meridian policy`. [default: remote]
    #[arg(long, value_enum)]
    durability: Option<Durability>,
    /// As for `meridian policy`. [default: normal]
    #[arg(long, value_enum)]
    detection: Option<Detection>,
    /// As for `meridian policy`.
    #[arg(long)]
    retry_activities: bool,
    /// Give the application's certificate only the rights of an application, in these namespaces. Without this, every certificate
    /// may do everything.
    #[arg(long)]
    authorization: bool,
    /// The number of shards of each cluster.
    #[arg(long, value_name = "N", default_value_t = 16)]
    shards: u32,
    /// Issue the certificates with this CA, in place of a new one.
    #[arg(long, value_name = "FILE", requires = "ca_key")]
    ca_cert: Option<PathBuf>,
    /// The private key of that CA. It is not copied.
    #[arg(long, value_name = "FILE", requires = "ca_cert")]
    ca_key: Option<PathBuf>,
    #[command(flatten)]
    proxy: ProxyOptions,
}

#[derive(Template)]
#[template(path = "place.yaml", escape = "none")]
struct PlaceFile<'a> {
    init: &'a Init,
    own: &'a Place,
    number: usize,
    /// `None` for a witness.
    sql: Option<Value>,
    metrics: SocketAddr,
}

#[derive(Serialize)]
struct Written {
    folders: Vec<Folder>,
    automatic_failover: bool,
}

#[derive(Serialize)]
struct Folder {
    path: String,
    next: String,
}

impl Init {
    /// Write the folders.
    ///
    /// # Errors
    ///
    /// [`Failed`]. Nothing was written.
    pub fn run(&self, output: Output) -> Result<(), Failed> {
        self.check().map_err(Failed)?;
        let (mut folders, mut steps) = (Folders::default(), Vec::<(&str, String)>::new());
        let authority = match self.ca_cert.as_ref().zip(self.ca_key.as_ref()) {
            Some((certificate, key)) => Authority::load(certificate, key)?,
            None => Authority::generate()?,
        };
        for (index, place) in self.places().enumerate() {
            steps.push((&place.name, self.add_place(&mut folders, &authority, place, index)?.into()));
        }

        let addresses = Vec::from_iter(self.regions.iter().map(|it| (it.name.as_str(), it.address())));
        let all = Vec::from_iter(self.regions.iter().map(Place::address)).join(",");
        self.add_client(&mut folders, &authority, OPERATOR, &[vec![("default", all)], addresses].concat())?;
        self.add_client(&mut folders, &authority, APPLICATION, &[("default", self.proxy.listen.to_string())])?;
        for nearest in &self.regions {
            let mut order = Vec::from_iter(&self.regions);
            order.sort_by_key(|it| it.name != nearest.name);
            folders.add(APPLICATION, &format!("haproxy-{}.cfg", nearest.name), &self.proxy.render(&order, None));
        }
        steps.push((APPLICATION, format!("haproxy -f haproxy-REGION.cfg, and connect to {}", self.proxy.listen)));
        steps.push((OPERATOR, "meridian status --config-file temporal.toml".into()));
        if self.ca_key.is_none() {
            folders.add(AUTHORITY, "ca.crt", &authority.certificate);
            folders.add_secret(AUTHORITY, "ca.key", &authority.key());
            steps.push((AUTHORITY, "nothing: keep it offline, to renew the certificates".into()));
        }

        folders.write(&self.folder)?;
        let folders =
            steps.into_iter().map(|(name, next)| Folder { path: self.folder.join(name).display().to_string(), next });
        Written { folders: folders.collect(), automatic_failover: self.has_quorum() }.write(output)
    }

    fn check(&self) -> Result<(), String> {
        if self.regions.len() < 2 {
            return Err("--region must be given at least twice".into());
        }
        if !self.has_quorum() && (self.durability.is_some_and(|it| it != Durability::Local) || self.detection.is_some())
        {
            return Err("--durability and --detection need a quorum: add a --witness or a third --region".into());
        }
        if self.retention < MIN_RETENTION {
            return Err("--retention must be at least 1d".into());
        }
        let mut names = BTreeSet::from(RESERVED.map(String::from));
        let mut sockets = BTreeSet::new();
        for (index, place @ Place { name, host, .. }) in self.places().enumerate() {
            let (option, ports) = if index < self.regions.len() { ("--region", 3) } else { ("--witness", 1) };
            if !is_label(name) || !name.starts_with(|it: char| it.is_ascii_alphabetic()) {
                return Err(format!(
                    "{option} {name:?}: a name begins with a letter, and has up to 63 letters, digits, - and _"
                ));
            }
            if !names.insert(name.to_lowercase()) {
                return Err(format!("{option} {name}: the name is given twice, or is one of {}", RESERVED.join(", ")));
            }
            if let Some(port) = [place.port, place.http_port, place.metrics_port]
                .into_iter()
                .take(ports)
                .find(|it| !sockets.insert((host, *it)))
            {
                return Err(format!("{option} {name}: port {port} of {host} is used twice"));
            }
        }
        let mut unassigned = BTreeSet::from_iter(self.regions.iter().map(|it| it.name.as_str()));
        let mut urls = BTreeSet::new();
        let mut is_valid =
            |(name, url): (_, &str)| unassigned.remove(name) && (!url.contains("://") || urls.insert(url.to_owned()));
        match self.stores.iter().all(|it| it.split_once('=').is_some_and(&mut is_valid)) {
            true => Ok(()),
            false => {
                Err("--store must be NAME=URL, at most once for each region, and each with its own database".into())
            }
        }
    }

    /// Returns the command that starts the place.
    fn add_place(
        &self,
        folders: &mut Folders,
        authority: &Authority,
        own: &Place,
        index: usize,
    ) -> Result<&'static str, Failed> {
        let (name, is_region) = (&own.name, index < self.regions.len());
        let store = self.stores.iter().find_map(|it| it.strip_prefix(&format!("{name}="))).unwrap_or("meridian.db");
        let sql = is_region
            .then(|| sql_section(store))
            .transpose()
            .map_err(|why| Failed(format!("--store {name}: {why}")))?;
        let file =
            PlaceFile { init: self, own, number: index + 1, sql, metrics: (own.bind_ip(), own.metrics_port).into() };
        let text = file.render().expect("the template renders plain data");
        let problems = if is_region { config::parse(&text, None).err() } else { config::parse_witness(&text).err() };
        if let Some(problem) = problems.iter().flatten().next() {
            return Err(Failed(format!("the configuration of {name} would be invalid: {problem}")));
        }

        let mut hosts = BTreeSet::from([name.clone(), own.host.trim_matches(['[', ']']).into()]);
        if is_region {
            // Behind the proxy, an application does not know which cluster it has reached.
            hosts.extend([SERVER_NAME.into(), "localhost".into(), self.proxy.listen.ip().to_string()]);
        }
        add_identity(folders, name, authority, &authority.issue(name, hosts.into_iter().collect())?);
        if !is_region {
            folders.add(name, "witness.yaml", &text);
            return Ok("meridian witness --config witness.yaml");
        }
        folders.add_secret(name, "cluster.yaml", &text);
        folders.add(name, "dynamic.yaml", DYNAMIC);
        Ok("meridian server --config cluster.yaml")
    }

    /// The profiles have their certificates inline, so that they work from any folder.
    fn add_client(
        &self,
        folders: &mut Folders,
        authority: &Authority,
        name: &str,
        profiles: &[(&str, String)],
    ) -> Result<(), Failed> {
        let identity = authority.issue(name, Vec::new())?;
        let [namespace, ca, certificate, key] =
            [&self.namespaces[0], &authority.certificate, &identity.certificate, &identity.key].map(|it| quoted(it));
        let profile = |(profile, address): &(&str, String)| {
            format!(
                "[profile.{profile}]\naddress = \"{address}\"\nnamespace = {namespace}\n\n\
                 [profile.{profile}.tls]\nserver_name = \"{SERVER_NAME}\"\nserver_ca_cert_data = {ca}\n\
                 client_cert_data = {certificate}\nclient_key_data = {key}\n"
            )
        };
        folders.add_secret(name, "temporal.toml", &Vec::from_iter(profiles.iter().map(profile)).join("\n"));
        add_identity(folders, name, authority, &identity);
        Ok(())
    }

    fn places(&self) -> impl Iterator<Item = &Place> {
        self.regions.iter().chain(&self.witnesses)
    }

    fn application_permissions(&self) -> Vec<String> {
        self.namespaces.iter().map(|namespace| format!("{namespace}:application")).collect()
    }

    fn has_quorum(&self) -> bool {
        3 <= self.places().count()
    }

    fn policy(&self) -> String {
        let (detection, durability) =
            (self.detection.unwrap_or(Detection::Normal), self.durability.unwrap_or(Durability::Remote));
        let mode = match self.has_quorum() {
            true => format!("automatic, detection: {}, durability: {}", word(&detection), word(&durability)),
            false => "manual".into(),
        };
        format!("{{mode: {mode}, retryActivities: {}}}", self.retry_activities)
    }
}

fn add_identity(folders: &mut Folders, folder: &str, authority: &Authority, identity: &Identity) {
    folders.add(folder, "ca.crt", &authority.certificate);
    folders.add(folder, "tls.crt", &identity.certificate);
    folders.add_secret(folder, "tls.key", &identity.key);
}

/// A string in YAML or TOML.
fn quoted(text: &str) -> String {
    Value::from(text).to_string()
}

fn word(value: &impl ValueEnum) -> String {
    value.to_possible_value().map(|it| it.get_name().to_owned()).unwrap_or_default()
}

impl fmt::Display for Written {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut table = Table::new(&["FOLDER", "RUN THERE"]);
        self.folders.iter().for_each(|it| table.row([it.path.clone(), it.next.clone()]));
        write!(f, "Copy each folder to its place. The order of the starts does not matter.\n\n{table}")?;
        if self.automatic_failover {
            Ok(())
        } else {
            writeln!(f, "\nWithout a witness or a third region, failover is manual.")
        }
    }
}

const APPLICATION: &str = "application";
const OPERATOR: &str = "operator";
const AUTHORITY: &str = "ca";

/// The name that the certificates of all clusters have.
const SERVER_NAME: &str = "meridian";

/// The names of other folders, certificates and profiles.
const RESERVED: [&str; 6] = [APPLICATION, OPERATOR, AUTHORITY, SERVER_NAME, "default", "localhost"];

const MIN_RETENTION: Duration = Duration::from_secs(86_400);

const DYNAMIC: &str = "\
# Changes take effect without a restart, except for this one. It returns clients to the nearest cluster after an outage.
frontend.keepAliveMaxConnectionAge: [{value: 5m}]
";
