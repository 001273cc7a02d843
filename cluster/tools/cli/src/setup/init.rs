//! `meridian init`: a folder for each place of a new deployment.

use std::{collections::BTreeSet, fmt, net::IpAddr, path::PathBuf, time::Duration};

use clap::ValueEnum;
use os::Failed;
use reports::{table::Table, time};
use serde::Serialize;

use super::{
    authority::Authority,
    contents::NewRegion,
    files::Folders,
    haproxy::ProxyOptions,
    place::Place,
    record::{APPLICATION, AUTHORITY, Client, OPERATOR, Record},
};
use crate::{
    CommandResult, Output,
    policy::{Detection, Durability},
    write_note,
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
    /// A witness at another site. Two regions need one to fail over automatically. Its metrics port is PORT + 20, if that is free.
    #[arg(long = "witness", value_name = "NAME=HOST:PORT", value_parser = Place::parse)]
    witnesses: Vec<Place>,
    /// The database of a region: a postgres:// or mysql:// URL, which needs sslmode for another machine, or a SQLite file, relative
    /// to the working directory.
    /// [default: meridian.db in its folder]
    #[arg(long = "store", value_name = "NAME=URL")]
    stores: Vec<String>,
    /// A namespace that all regions have. May be repeated.
    #[arg(short, long = "namespace", value_name = "NAME", default_value = "default", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    namespaces: Vec<String>,
    /// How long the namespaces keep closed runs.
    #[arg(long, value_name = "TIME", default_value = "3d", value_parser = time::parse)]
    retention: Duration,
    /// Protect the namespaces from deletion, as `meridian protect` does. This is the default.
    #[arg(long)]
    protect: bool,
    /// Let one call delete the namespaces.
    #[arg(long, conflicts_with = "protect")]
    no_protect: bool,
    /// As for `meridian policy`. [default: remote]
    #[arg(long, value_enum)]
    durability: Option<Durability>,
    /// As for `meridian policy`. [default: normal]
    #[arg(long, value_enum)]
    detection: Option<Detection>,
    /// As for `meridian policy`.
    #[arg(long)]
    retry_activities: bool,
    /// Give the application's certificate only the rights of an application, in these namespaces. This is the default.
    #[arg(long)]
    authorization: bool,
    /// Let every certificate of the CA do everything.
    #[arg(long, conflicts_with = "authorization")]
    no_authorization: bool,
    /// The address on which the servers serve their metrics, to anybody who reaches it: 0.0.0.0 for every interface. Metrics name
    /// namespaces, task queues and workflow types. [default: loopback]
    #[arg(long, value_name = "IP")]
    metrics_ip: Option<IpAddr>,
    /// The number of shards of each cluster.
    #[arg(long, value_name = "N", default_value_t = 16)]
    shards: u32,
    /// The folder on each machine to which a server's files are copied: /etc/meridian for the systemd units. [default: the
    /// server's working directory]
    #[arg(long, value_name = "DIR")]
    config_dir: Option<String>,
    /// Issue the certificates with this CA, in place of a new one.
    #[arg(long, value_name = "FILE", requires = "ca_key")]
    ca_cert: Option<PathBuf>,
    /// The private key of that CA. It is not copied.
    #[arg(long, value_name = "FILE", requires = "ca_cert")]
    ca_key: Option<PathBuf>,
    #[command(flatten)]
    proxy: ProxyOptions,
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
            None => Authority::generate("Meridian CA")?,
        };
        let record = self.record(&authority);
        record.check().map_err(Failed)?;
        for (place, failover_version) in record.places().zip(1..) {
            let store = self.stores.iter().find_map(|it| it.strip_prefix(&format!("{}=", place.name)));
            let region = record.is_region(&place.name).then_some(NewRegion { store, failover_version });
            record.add_configuration(&mut folders, place, region.as_ref())?;
            steps.push((&place.name, record.start_command(&place.name)));
        }
        for name in record.holders() {
            record.add_identity(&mut folders, name, &record.issue(&authority, name, None)?);
        }
        record.add_proxies(&mut folders, APPLICATION);
        record.add_itself(&mut folders);
        steps.push((APPLICATION, format!("haproxy -f haproxy-REGION.cfg, and connect to {}", self.proxy.listen)));
        steps.push((OPERATOR, "meridian status --config-file temporal.toml".into()));
        if self.ca_key.is_none() {
            folders.add(AUTHORITY, "ca.crt", &authority.certificate);
            folders.add_secret(AUTHORITY, "ca.key", &authority.key());
            steps.push((AUTHORITY, "nothing: keep it offline, to renew the certificates".into()));
        }

        folders.write(&self.folder)?;
        authority.warning().iter().for_each(|warning| write_note(&format!("meridian: {warning}")));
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

    fn record(&self, authority: &Authority) -> Record {
        Record {
            regions: self.regions.clone(),
            witnesses: self.witnesses.clone(),
            clients: Client::initial(),
            last_failover_version: i64::try_from(self.regions.len()).unwrap_or(i64::MAX),
            namespaces: self.namespaces.clone(),
            policy: self.policy(),
            retention_seconds: self.retention.as_secs(),
            protect: self.protect || !self.no_protect,
            authorization: self.authorization || !self.no_authorization,
            metrics_ip: self.metrics_ip,
            shards: self.shards,
            config_dir: self.config_dir.clone().unwrap_or_default().into(),
            proxy: self.proxy.clone(),
            authority: authority.certificate.clone(),
            rotation: None,
        }
    }

    fn has_quorum(&self) -> bool {
        3 <= self.regions.len() + self.witnesses.len()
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

const MIN_RETENTION: Duration = Duration::from_secs(86_400);
