//! The members of a deployment, and the links between them.

use std::{
    collections::BTreeMap,
    env,
    ffi::OsStr,
    fs, io,
    os::unix::fs::DirBuilderExt,
    path::{Path, PathBuf},
    process::Stdio,
    sync::Arc,
    time::Duration,
};

use futures_util::future::{BoxFuture, LocalBoxFuture};
use http::Method;
use scenario::{Action, CommandLine, Deployment, Faults};
use scenario_runner::{Balancer, Endpoint, Health, NEEDS_SIMULATION, Replacement, Testbed, until_ready};
use tokio::{
    io::AsyncWriteExt,
    net::TcpSocket,
    process::Command,
    select,
    sync::{Mutex, watch},
    time::sleep,
};

use crate::{
    group::Group,
    links::Link,
    member::Spec,
    process::Process,
    sockets::{Sockets, dialled, request},
};

/// Where the members run. By default they get free ports, and a temporary folder.
#[derive(Default)]
pub struct Layout {
    /// By member.
    pub sockets: BTreeMap<String, Sockets>,
    /// A folder for databases that are kept.
    pub databases: Option<PathBuf>,
    /// Further options for the members' command.
    pub options: Vec<String>,
    /// Whether the members log to this process's standard error, and not to files.
    pub shares_log: bool,
}

/// A running deployment, with one process for each member.
pub struct Local {
    /// What runs.
    pub deployment: Deployment,
    /// Where each member listens.
    pub sockets: BTreeMap<String, Sockets>,
    faults: watch::Sender<Faults>,
    /// The members that have started without a name server.
    without_addresses: watch::Sender<std::collections::BTreeSet<String>>,
    processes: Mutex<(Group, BTreeMap<String, Process>)>,
    folder: TemporaryFolder,
    _reserved: Vec<TcpSocket>,
}

pub(crate) struct TemporaryFolder(pub(crate) PathBuf);

/// Refuses what local clusters cannot do, with a sentence that names the action.
pub(crate) fn check_supported(action: &Action) -> Result<(), String> {
    match action.needs_simulation() {
        true => Err(format!("{{{action}}} {NEEDS_SIMULATION}")),
        false => Ok(()),
    }
}

impl Local {
    /// Starts the processes, which then set the deployment up.
    ///
    /// # Errors
    ///
    /// A port, a file or a process is not to be had.
    pub async fn start(deployment: &Deployment, layout: Layout) -> Result<Arc<Self>, String> {
        let (mut sockets, mut reserved) = (layout.sockets, Vec::new());
        for name in deployment.members() {
            reserved.extend(sockets.entry(name.into()).or_insert(Sockets::FREE).reserve()?);
        }
        let (folder, faults, mut processes) = (TemporaryFolder::create()?, watch::Sender::default(), BTreeMap::new());
        let without_addresses = watch::Sender::default();
        for name in deployment.members() {
            let mut proxies = BTreeMap::new();
            for other in deployment.members().filter(|other| *other != name) {
                let link = Link {
                    ends: [name.into(), other.into()],
                    latency: deployment.latency(name, other),
                    faults: faults.subscribe(),
                    without_addresses: without_addresses.subscribe(),
                };
                proxies.insert(other.into(), link.open(dialled(sockets[other].grpc)).await?);
            }
            let spec = Spec {
                name: name.into(),
                database: layout.databases.as_ref().unwrap_or(&folder.0).join(format!("{name}.db")),
                sockets: sockets.clone(),
                proxies,
                deployment: deployment.to_string(),
                faults: folder.0.join(format!("{name}.faults")),
            };
            let process = Process::prepare(spec, &folder.0, &layout.options, layout.shares_log);
            processes.insert(name.into(), process.map_err(|error| format!("cannot prepare {name}: {error}"))?);
        }
        let group = Group::new().map_err(|error| format!("cannot start /bin/sh: {error}"))?;
        let local = Self {
            deployment: deployment.clone(),
            sockets,
            faults,
            without_addresses,
            processes: Mutex::new((group, processes)),
            folder,
            _reserved: reserved,
        };
        local.apply(&Faults::default()).await?;
        Ok(Arc::new(local))
    }

    /// Starts a load balancer, and waits until the deployment is set up.
    ///
    /// # Errors
    ///
    /// Why it is not.
    pub async fn balancer(self: &Arc<Self>) -> Result<Balancer, String> {
        let balancer = Balancer::start(&(self.clone() as Arc<dyn Testbed>));
        select! {
            ready = until_ready(&balancer, &self.deployment) => ready.map(|()| balancer.clone()),
            exit = self.unexpected_exit() => Err(exit),
        }
    }

    /// Waits until a member ends by itself, and says how.
    pub async fn unexpected_exit(&self) -> String {
        loop {
            // Waiting for the lock in a future that is no longer polled would block everybody behind it.
            if let Some(exit) =
                self.processes.try_lock().ok().and_then(|mut it| it.1.values_mut().find_map(Process::unexpected_exit))
            {
                return exit;
            }
            sleep(EXIT_CHECK_INTERVAL).await;
        }
    }

    /// Kills the members and deletes the temporary folder. Returns their logs.
    pub async fn stop(&self) -> String {
        let ((group, processes), mut logs) = (&mut *self.processes.lock().await, String::new());
        for mut process in std::mem::take(processes).into_values() {
            _ = process.kill().await;
            logs += &process.log();
        }
        group.kill().await;
        _ = fs::remove_dir_all(&self.folder.0);
        logs
    }

    /// The file of a member's database.
    ///
    /// # Errors
    ///
    /// The deployment has been stopped.
    pub async fn database(&self, member: &str) -> Result<PathBuf, String> {
        Ok(self.processes.lock().await.1.get(member).ok_or("the deployment has been stopped")?.spec.database.clone())
    }

    fn backup(&self, number: usize) -> PathBuf {
        self.folder.0.join(format!("{number}.backup"))
    }
}

impl Testbed for Local {
    fn endpoints(&self) -> Vec<Endpoint> {
        let connect = os::dial::tls_connector(|_| None);
        self.deployment
            .cluster_names()
            .map(|name| Endpoint { cluster: name.into(), channel: connect(&dialled(self.sockets[name].grpc)) })
            .collect()
    }

    fn health(&self, endpoint: usize) -> BoxFuture<'_, Health> {
        let address = dialled(self.sockets[&self.deployment.clusters[endpoint].name].http);
        Box::pin(async move {
            match request(&address, Method::GET, "/routable", String::new()).await {
                Ok((status, _)) if status.is_success() => Health::Routable,
                Ok(_) => Health::Answering,
                Err(_) => Health::Down,
            }
        })
    }

    fn apply<'a>(&'a self, faults: &'a Faults) -> BoxFuture<'a, Result<(), String>> {
        Box::pin(async move {
            let (group, processes) = &mut *self.processes.lock().await;
            self.without_addresses.send_modify(|all| {
                let lacking =
                    self.deployment.members().filter(|name| faults.lacks_addresses(name, 0, all.contains(*name)));
                *all = lacking.map(str::to_owned).collect();
            });
            self.faults.send_replace(faults.clone());
            for (name, process) in processes {
                process
                    .apply(faults, group)
                    .await
                    .map_err(|error| format!("cannot control the process of {name}: {error}"))?;
            }
            Ok(())
        })
    }

    fn faults(&self) -> Faults {
        self.faults.borrow().clone()
    }

    fn back_up<'a>(&'a self, cluster: &'a str, number: usize) -> BoxFuture<'a, Result<(), String>> {
        Box::pin(async move {
            let (database, backup) = (self.database(cluster).await?, self.backup(number));
            let new = backup.with_extension("new");
            meridian(&[
                "store".as_ref(),
                "backup".as_ref(),
                "--from".as_ref(),
                database.as_ref(),
                "--to".as_ref(),
                new.as_ref(),
            ])
            .await?;
            fs::rename(new, backup).map_err(|error| format!("cannot keep the backup: {error}"))
        })
    }

    fn replace_database<'a>(&'a self, member: &'a str, by: Replacement) -> BoxFuture<'a, Result<(), String>> {
        Box::pin(async move {
            let database = self.database(member).await?;
            // Beside the database, because a file that is moved to another file system would count as a restored copy.
            let aside = database.with_extension("db-aside");
            let replaced = match by {
                Replacement::Backup(number) => {
                    remove(&database).and_then(|()| fs::copy(self.backup(number), &database).map(drop))
                }
                Replacement::Empty => remove(&database),
                Replacement::TemporaryEmpty => rename(&database, &aside),
                Replacement::SetAside => remove(&database).and_then(|()| rename(&aside, &database)),
            };
            replaced.map_err(|error| format!("cannot replace {}: {error}", database.display()))?;
            match by {
                Replacement::Backup(_) => store::sqlite::restored(&database).await.map(drop).map_err(|failed| failed.0),
                _ => Ok(()),
            }
        })
    }

    fn damage<'a>(&'a self, damage: &'a scenario::Damage, backup: Option<usize>) -> BoxFuture<'a, Result<(), String>> {
        Box::pin(async move {
            let (database, backup) = (self.database(&damage.cluster).await?, backup.map(|number| self.backup(number)));
            crate::damage::damage(&database, damage, backup.as_deref()).await.map_err(|failed| failed.0)
        })
    }

    fn run_command<'a>(&'a self, via: &'a str, line: &'a CommandLine) -> LocalBoxFuture<'a, Result<String, String>> {
        let address = |member: &str| dialled(self.sockets[member].grpc);
        let words =
            [line.words(address), vec!["--disable-config-file".into()], line.destination(address(via))].concat();
        Box::pin(async move { meridian(&Vec::from_iter(words.iter().map(OsStr::new))).await })
    }

    fn spawn(&self, task: BoxFuture<'static, ()>) {
        tokio::spawn(task);
    }
}

/// The files of an SQLite database, which need not exist.
fn files_of(database: &Path) -> [PathBuf; 3] {
    ["", "-wal", "-shm"].map(|suffix| {
        let mut name = database.as_os_str().to_owned();
        name.push(suffix);
        name.into()
    })
}

fn remove(database: &Path) -> io::Result<()> {
    files_of(database).iter().filter(|file| file.exists()).try_for_each(fs::remove_file)
}

fn rename(from: &Path, to: &Path) -> io::Result<()> {
    let files = files_of(from).into_iter().zip(files_of(to));
    files.filter(|(from, _)| from.exists()).try_for_each(|(from, to)| fs::rename(from, to))
}

/// Runs a command of this program, and answers its questions with yes. Returns its standard output, or all its output as an error.
async fn meridian(arguments: &[&OsStr]) -> Result<String, String> {
    let output = async {
        let mut command = Command::new(env::current_exe()?);
        // The user's variables describe other clusters, and hold the keys to them.
        for (name, _) in env::vars_os().filter(|(name, _)| name.as_encoded_bytes().starts_with(b"TEMPORAL_")) {
            command.env_remove(name);
        }
        command.args(arguments).kill_on_drop(true);
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
        if let Some(mut input) = child.stdin.take() {
            // A command that asks nothing may have ended already.
            _ = input.write_all("y\n".repeat(MAX_QUESTIONS).as_bytes()).await;
        }
        child.wait_with_output().await
    };
    let output = output.await.map_err(|error| format!("cannot start this program again: {error}"))?;
    let [printed, notes] = [output.stdout, output.stderr].map(|it| String::from_utf8_lossy(&it).into_owned());
    if output.status.success() { Ok(printed) } else { Err((printed + &notes).trim().into()) }
}

impl TemporaryFolder {
    pub(crate) fn create() -> Result<Self, String> {
        let path = env::temp_dir().join(format!("meridian-testbed-{}-{}", std::process::id(), os::wall_clock().0));
        fs::DirBuilder::new()
            .mode(0o700)
            .create(&path)
            .map_err(|error| format!("cannot create {}: {error}", path.display()))?;
        Ok(Self(path))
    }
}

impl Drop for TemporaryFolder {
    fn drop(&mut self) {
        _ = fs::remove_dir_all(&self.0);
    }
}

const EXIT_CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// More than any command asks.
const MAX_QUESTIONS: usize = 16;
