//! `meridian certificates`: the certificates in the folders that `meridian init` wrote. No server is called.

use std::{fmt, path::PathBuf, process::ExitCode, time::Duration};

use os::Failed;
use reports::{table::Table, text::Text, time};
use serde::Serialize;

use super::{
    authority::Summary,
    deployment::{AuthorityKey, Changes, Deployment},
    files::{Folders, read},
    record::{AUTHORITY, Client, Role, Rotation},
    rotation::{COPY, RotationStage, due_command},
};
use crate::{CommandResult, Output};

/// Commands for the certificates of a deployment.
#[derive(Debug, clap::Subcommand)]
pub enum Certificates {
    /// Show when the certificates in the folders and their CA expire.
    List(ListCertificates),
    /// Issue the certificates again, for two more years.
    Renew(Renew),
    /// Write a folder with a certificate and a profile for a further application or operator.
    Issue(Issue),
    /// Replace the CA without an outage, in three stages.
    #[command(subcommand)]
    RotateCa(RotationStage),
}

/// Options for listing certificates.
#[derive(Debug, clap::Args)]
pub struct ListCertificates {
    /// The folder of `meridian init`.
    folder: PathBuf,
    /// Exit with 1 if a certificate expires within this time, or is missing.
    #[arg(long, value_name = "TIME", value_parser = time::parse)]
    valid_for: Option<Duration>,
}

/// Options for renewing certificates.
#[derive(Debug, clap::Args)]
pub struct Renew {
    /// The folder of `meridian init`.
    folder: PathBuf,
    /// The regions, witnesses, applications and operators. [default: all]
    #[arg(value_name = "NAME")]
    names: Vec<String>,
    /// Replace the private keys too.
    #[arg(long)]
    new_keys: bool,
    #[command(flatten)]
    key: AuthorityKey,
}

/// Options for a further certificate.
#[derive(Debug, clap::Args)]
pub struct Issue {
    /// The folder of `meridian init`.
    folder: PathBuf,
    /// The name of the certificate and of its folder.
    name: String,
    /// Whose permissions the certificate has, if the deployment has authorization.
    #[arg(long, value_enum)]
    role: Role,
    #[command(flatten)]
    key: AuthorityKey,
}

#[derive(Serialize)]
struct Listed {
    certificates: Vec<Row>,
    /// The command with which a rotation of the CA continues.
    rotation: Option<String>,
}

#[derive(Serialize)]
struct Row {
    name: String,
    kind: &'static str,
    /// `None` if the folder has no certificate.
    expires: Option<String>,
    issuer: Option<Text>,
    is_expiring: bool,
}

impl Certificates {
    /// Run the subcommand.
    ///
    /// # Errors
    ///
    /// [`Failed`]. Each file is either replaced or unchanged, and the command can be run again.
    pub fn run(&self, output: Output) -> Result<ExitCode, Failed> {
        let changes = match self {
            Self::List(command) => return command.run(output),
            Self::Renew(command) => command.run(),
            Self::Issue(command) => command.run(),
            Self::RotateCa(stage) => stage.run(),
        };
        changes?.write(output).map(|()| ExitCode::SUCCESS)
    }
}

impl ListCertificates {
    fn run(&self, output: Output) -> Result<ExitCode, Failed> {
        let deployment = Deployment::open(&self.folder)?;
        let record = &deployment.record;
        let row = |name: &str, kind, certificate: Option<&str>| {
            let summary = certificate.and_then(Summary::of);
            let left = summary.as_ref().map_or(Duration::ZERO, |it| it.expires.since(os::wall_clock()));
            Row {
                name: name.into(),
                kind,
                expires: summary.as_ref().map(|it| time::format_timestamp(it.expires)),
                issuer: summary.map(|it| it.issuer.as_str().into()),
                is_expiring: left <= self.valid_for.unwrap_or_default(),
            }
        };
        let mut certificates = vec![row(AUTHORITY, "CA", Some(&record.authority))];
        certificates.extend(record.rotation.as_ref().map(|rotation| match rotation {
            Rotation::Trusted { next } => row(AUTHORITY, "next CA", Some(next)),
            Rotation::Reissued { previous } => row(AUTHORITY, "previous CA", Some(previous)),
        }));
        for name in record.holders() {
            let kind = match record.clients.iter().find(|it| it.name == name).map(|it| it.role) {
                Some(Role::Application) => "application",
                Some(Role::Operator) => "operator",
                Some(Role::Custom) => "custom",
                None if record.is_region(name) => "region",
                None => "witness",
            };
            certificates.push(row(name, kind, read(&deployment.root.join(name).join("tls.crt")).ok().as_deref()));
        }
        let has_failed = self.valid_for.is_some() && certificates.iter().any(|it| it.is_expiring);
        Listed { certificates, rotation: record.rotation.as_ref().map(|_| due_command(&deployment)) }.write(output)?;
        Ok(if has_failed { ExitCode::FAILURE } else { ExitCode::SUCCESS })
    }
}

impl Renew {
    fn run(&self) -> Result<Changes, Failed> {
        let (deployment, mut folders) = (Deployment::open(&self.folder)?, Folders::default());
        let all = Vec::from_iter(deployment.record.holders());
        if let Some(unknown) = self.names.iter().find(|it| !all.contains(&it.as_str())) {
            return Err(Failed(format!("there is no certificate {unknown:?}; there are {}", all.join(", "))));
        }
        let authority = deployment.authority(&self.key)?;
        for name in all.iter().filter(|name| self.names.is_empty() || self.names.iter().any(|it| it == *name)) {
            deployment.renew(&mut folders, &authority, name, self.new_keys)?;
        }
        deployment.save(folders, [COPY.into()].into_iter().chain(authority.warning()).collect())
    }
}

impl Issue {
    fn run(&self) -> Result<Changes, Failed> {
        let Self { folder, name, role, key } = self;
        let (mut deployment, mut folders) = (Deployment::open(folder)?, Folders::default());
        if deployment.record.holders().any(|it| it == name) {
            return Err(Failed(format!("{name} has a certificate; `meridian certificates renew` replaces it")));
        }
        deployment.record.clients.push(Client { name: name.clone(), role: *role });
        deployment.record.check().map_err(Failed)?;
        deployment.require_new(name)?;
        let authority = deployment.authority(key)?;
        deployment.renew(&mut folders, &authority, name, true)?;
        if *role != Role::Operator {
            deployment.record.add_proxies(&mut folders, name);
        }
        let next = match (deployment.record.authorization, role) {
            (false, _) => {
                "The deployment was set up without --authorization, so the certificate may do everything.".into()
            }
            (true, Role::Custom) => {
                format!("Add {name} to certificatePermissions in each region, and restart the regions.")
            }
            (true, _) => "The servers accept the certificate as they are.".into(),
        };
        deployment.save(folders, [next].into_iter().chain(authority.warning()).collect())
    }
}

impl fmt::Display for Listed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut table = Table::new(&["NAME", "KIND", "EXPIRES", "ISSUER"]);
        for Row { name, kind, expires, issuer, is_expiring } in &self.certificates {
            let expires = match expires {
                Some(time) if *is_expiring => format!("{time} (replace it)"),
                Some(time) => time.clone(),
                None => "missing".into(),
            };
            table.row([
                name.clone(),
                (*kind).into(),
                expires,
                issuer.as_ref().map(Text::to_string).unwrap_or_default(),
            ]);
        }
        write!(f, "{table}")?;
        self.rotation.iter().try_for_each(|command| writeln!(f, "\nThe rotation of the CA continues with: {command}"))
    }
}
