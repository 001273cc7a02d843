//! Cassandra, MySQL, OpenSearch, PgBouncer and S3 for tests. The scripts next to this package fetch and run them. A server exits
//! with the process that started it. Everything here panics on error.

use std::{
    fs::{self, File},
    net::{Ipv4Addr, TcpListener, TcpStream},
    path::Path,
    process::Command,
    sync::atomic::{AtomicU32, Ordering},
    thread,
    time::{Duration, Instant},
};

use requirements::require;
use scratch_postgres::kept::{self, Kept};

pub mod cql;
pub mod mysql;

/// A server on this machine.
#[derive(Debug)]
pub struct Server {
    kept: Kept,
    host: Ipv4Addr,
    port: u16,
    /// Keeps other tests off the port while the server is down.
    lock: File,
}

impl Server {
    /// Runs the named script with variables given as `NAME=value`, and waits until the server listens.
    #[must_use]
    pub fn start(script: &str, variables: &[&str]) -> Self {
        let tools: &[&str] = match script {
            "cassandra" | "elasticsearch" | "opensearch" => &["java17"],
            "mysql" => &["micromamba", "mariadb"],
            "pgbouncer" => &["pgbouncer"],
            "s3-durable" => &["go"],
            _ => &[],
        };
        tools.iter().copied().for_each(require);
        let (port, lock) = free_ports(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../.provision"));
        Self::start_at(script, variables, Ipv4Addr::LOCALHOST, port, lock)
    }

    /// OpenSearch, or the Elasticsearch that `ELASTICSEARCH_RELEASE` names.
    #[must_use]
    pub fn search_engine() -> Self {
        Self::start(std::env::var_os("ELASTICSEARCH_RELEASE").map_or("opensearch", |_| "elasticsearch"), &[])
    }

    /// Starts another node of this Cassandra cluster, at 127.0.0.`number` and the same port.
    #[must_use]
    pub fn cassandra_node(&self, number: u8) -> Self {
        let (host, lock) = (Ipv4Addr::new(127, 0, 0, number), self.lock.try_clone().expect("share the lock"));
        Self::start_at("cassandra", &[&format!("CASSANDRA_HOST={host}")], host, self.port, lock)
    }

    fn start_at(script: &str, variables: &[&str], host: Ipv4Addr, port: u16, lock: File) -> Self {
        let scripts = Path::new(env!("CARGO_MANIFEST_DIR"));
        let number = port.to_string();
        let settings = [&[number.as_str()], variables].concat();
        let kept =
            Kept::start(include_str!("keeper.sh"), kept::folder(script, None), &scripts.join(script), None, &settings);
        let server = Self { kept, host, port, lock };
        server.until_it_listens();
        server
    }

    /// As `host:port`.
    #[must_use]
    pub fn address(&self) -> String {
        format!("{}:{}", self.host, self.port)
    }

    /// The server's process id.
    #[must_use]
    pub fn process(&self) -> u32 {
        self.read("pid").trim().parse().expect("a number")
    }

    /// `kill -9`.
    pub fn kill(&self) {
        self.kept.send_command("kill");
    }

    /// Restarts the server on its existing data, with additional variables.
    pub fn restart(&self, variables: &[String]) {
        self.kept.send_command(&format!("start {}", variables.join(" ")));
        self.until_it_listens();
    }

    /// Sends an HTTP request to a search engine or an S3 server. Returns the body of a successful response.
    pub fn ask(&self, method: &str, path: &str, json: &str) -> String {
        require("curl");
        let mut curl = Command::new("curl");
        curl.args(["--silent", "--show-error", "--fail-with-body", "--noproxy", "*", "--request", method]);
        curl.args(["--aws-sigv4", "aws:amz:us-east-1:s3", "--user", &format!("{}:{}", S3_KEYS[0].1, S3_KEYS[1].1)]);
        curl.args(["--header", "x-amz-content-sha256: UNSIGNED-PAYLOAD"]);
        if !json.is_empty() {
            curl.args(["--header", "content-type: application/json", "--data-binary", json]);
        }
        let done = curl.arg(format!("http://{}{path}", self.address())).output().expect("run curl");
        assert!(done.status.success(), "{method} {path}: {done:?}");
        String::from_utf8_lossy(&done.stdout).into_owned()
    }

    fn read(&self, file: &str) -> String {
        fs::read_to_string(self.kept.folder().join(file)).unwrap_or_default()
    }

    fn until_it_listens(&self) {
        let begun = Instant::now();
        while TcpStream::connect(self.address()).is_err() {
            let runs = fs::read(format!("/proc/{}/stat", self.process()))
                .is_ok_and(|stat| !stat.windows(3).any(|state| state == b") Z"));
            assert!(runs && begun.elapsed() < Duration::from_secs(300), "it does not listen: {}", self.read("log"));
            thread::sleep(Duration::from_millis(50));
        }
    }
}

/// The environment variables with the credentials for the S3 servers.
pub const S3_KEYS: [(&str, &str); 2] = [("AWS_ACCESS_KEY_ID", "test"), ("AWS_SECRET_ACCESS_KEY", "testtest")];

/// A name for a keyspace, an index or a bucket that this process has not used.
#[must_use]
pub fn fresh_name() -> String {
    static NEXT: AtomicU32 = AtomicU32::new(1);
    format!("case{}", NEXT.fetch_add(1, Ordering::Relaxed))
}

/// Reserves two consecutive ports, above those of Meridian's servers and below the ephemeral range. Returns the first.
fn free_ports(locks: &Path) -> (u16, File) {
    fs::create_dir_all(locks).expect("create tests/.provision");
    let free = (30_100..31_000).step_by(2).find_map(|port| {
        let lock = File::create(locks.join(format!("port-{port}"))).expect("create a lock");
        let is_free = |port| TcpListener::bind(("127.0.0.1", port)).is_ok();
        (lock.try_lock().is_ok() && is_free(port) && is_free(port + 1)).then_some((port, lock))
    });
    free.expect("a free port")
}
