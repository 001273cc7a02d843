//! `meridian certificates rotate-ca`. The files of a stage work with those of the stage before it, so the folders may be copied
//! in any order within a stage.

use std::{fs, mem, path::PathBuf};

use os::Failed;
use replicator_types::command_line::CommandLine;
use reports::time::format_timestamp;

use super::{
    authority::Authority,
    deployment::{AuthorityKey, Changes, Deployment, NEXT_CERTIFICATE, NEXT_KEY},
    files::{Folders, read},
    record::{AUTHORITY, Rotation},
};

/// The stages of a rotation, in order.
#[derive(Debug, clap::Subcommand)]
pub enum RotationStage {
    /// Stage 1: create the next CA, and have everybody trust both CAs.
    Trust(Trust),
    /// Stage 2: issue every certificate again, with the next CA.
    Reissue(Reissue),
    /// Stage 3: have nobody trust the previous CA any more.
    Finish(Finish),
}

/// Options of the first stage.
#[derive(Debug, clap::Args)]
pub struct Trust {
    /// The folder of `meridian init`.
    folder: PathBuf,
    /// The certificate of the next CA, in place of a new one.
    #[arg(long, value_name = "FILE", requires = "ca_key")]
    ca_cert: Option<PathBuf>,
    /// The private key of that CA. It is not copied.
    #[arg(long, value_name = "FILE", requires = "ca_cert")]
    ca_key: Option<PathBuf>,
}

/// Options of the second stage.
#[derive(Debug, clap::Args)]
pub struct Reissue {
    /// The folder of `meridian init`.
    folder: PathBuf,
    /// Replace the private keys of the certificates too.
    #[arg(long)]
    new_keys: bool,
    #[command(flatten)]
    key: AuthorityKey,
}

/// Options of the third stage.
#[derive(Debug, clap::Args)]
pub struct Finish {
    /// The folder of `meridian init`.
    folder: PathBuf,
}

impl RotationStage {
    pub(super) fn run(&self) -> Result<Changes, Failed> {
        match self {
            Self::Trust(stage) => stage.run(),
            Self::Reissue(stage) => stage.run(),
            Self::Finish(stage) => stage.run(),
        }
    }
}

impl Trust {
    fn run(&self) -> Result<Changes, Failed> {
        let (mut deployment, mut folders) = (Deployment::open(&self.folder)?, Folders::default());
        if deployment.record.rotation.is_some() {
            return Err(out_of_order(&deployment));
        }
        let next = if let Some((certificate, key)) = self.ca_cert.as_ref().zip(self.ca_key.as_ref()) {
            Authority::load(certificate, key)?
        } else {
            let file = deployment.root.join(AUTHORITY).join(NEXT_KEY);
            if read(&file).is_ok_and(|key| Authority::has_key(&deployment.record.authority, &key)) {
                return Err(Failed(format!("{} is the key of the current CA; rename it to ca.key", file.display())));
            }
            // Some clients look a CA up by its name alone.
            let next = Authority::generate(&format!("Meridian CA {}", format_timestamp(os::wall_clock())))?;
            folders.add(AUTHORITY, NEXT_CERTIFICATE, &next.certificate);
            folders.add_secret(AUTHORITY, NEXT_KEY, &next.key());
            next
        };
        if next.certificate.trim() == deployment.record.authority.trim() {
            return Err(Failed("--ca-cert is the current CA".into()));
        }
        deployment.record.rotation = Some(Rotation::Trusted { next: next.certificate });
        add_trust(&deployment, &mut folders)?;
        deployment.save(folders, next_steps(&deployment))
    }
}

impl Reissue {
    fn run(&self) -> Result<Changes, Failed> {
        let (mut deployment, mut folders) = (Deployment::open(&self.folder)?, Folders::default());
        let Some(Rotation::Trusted { next }) = deployment.record.rotation.clone() else {
            return Err(out_of_order(&deployment));
        };
        let previous = mem::replace(&mut deployment.record.authority, next);
        deployment.record.rotation = Some(Rotation::Reissued { previous });
        let authority = deployment.authority(&self.key)?;
        for name in deployment.record.holders() {
            deployment.renew(&mut folders, &authority, name, self.new_keys)?;
        }
        deployment.save(folders, next_steps(&deployment))
    }
}

impl Finish {
    fn run(&self) -> Result<Changes, Failed> {
        let (mut deployment, mut folders) = (Deployment::open(&self.folder)?, Folders::default());
        let Some(Rotation::Reissued { .. }) = deployment.record.rotation else { return Err(out_of_order(&deployment)) };
        deployment.record.rotation = None;
        add_trust(&deployment, &mut folders)?;
        let (folder, certificate) = (deployment.root.join(AUTHORITY), &deployment.record.authority);
        let key = read(&folder.join(NEXT_KEY)).ok().filter(|key| Authority::has_key(certificate, key));
        if let Some(key) = &key {
            folders.add(AUTHORITY, "ca.crt", certificate);
            folders.add_secret(AUTHORITY, "ca.key", key);
        }
        let changes = deployment.save(folders, next_steps(&deployment))?;
        if key.is_some() {
            // They are copies now, so it does no harm if they stay.
            [NEXT_KEY, NEXT_CERTIFICATE].iter().for_each(|file| drop(fs::remove_file(folder.join(file))));
        }
        Ok(changes)
    }
}

/// Gives each folder the trusted CAs, with the certificate that it has.
fn add_trust(deployment: &Deployment, folders: &mut Folders) -> Result<(), Failed> {
    for name in deployment.record.holders() {
        deployment.record.add_identity(folders, name, &deployment.identity(name)?);
    }
    Ok(())
}

/// The command of the stage that is due.
pub(super) fn due_command(deployment: &Deployment) -> String {
    let stage = match deployment.record.rotation {
        None => "trust",
        Some(Rotation::Trusted { .. }) => "reissue",
        Some(Rotation::Reissued { .. }) => "finish",
    };
    CommandLine::new("certificates rotate-ca").operand(stage).operand(deployment.root.display()).into()
}

fn out_of_order(deployment: &Deployment) -> Failed {
    Failed(format!("another stage of the rotation is due: {}", due_command(deployment)))
}

fn next_steps(deployment: &Deployment) -> Vec<String> {
    let last = match deployment.record.rotation {
        Some(_) => format!("When all of them use the new files: {}", due_command(deployment)),
        None => "That ends the rotation.".into(),
    };
    vec![COPY.into(), last]
}

pub(super) const COPY: &str =
    "Copy the files in any order. Servers reload them by themselves; restart the applications.";
