//! The command line of `meridian`. The commands that start a server or open a store are here, one per file. The
//! commands that call a running server are in the `cli` package.

pub mod completions;
pub mod demo;
pub mod dev;
pub mod fault;
pub mod import_backup;
pub mod manual;
pub mod schema;
pub mod server;
pub mod simulate;
pub mod stores;
pub mod test;
pub mod validate_config;
pub mod witness;

mod help;
mod no_auth;
mod store_check;
mod variables;

use cli::Output;

/// Runs durable workflows, replicates them across clusters and fails them over.
#[derive(Debug, clap::Parser)]
#[command(name = "meridian", version = env!("MERIDIAN_VERSION"), propagate_version = true)]
pub struct Cli {
    /// Format of standard output.
    #[arg(short, long, global = true, value_enum, default_value_t = Output::Text)]
    pub output: Output,
    /// The command to run.
    #[command(subcommand)]
    pub command: Command,
}

/// The commands.
#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// Run connected development clusters in this process.
    Dev(Box<dev::Dev>),
    /// Run two regions and a witness with a workload, and break them from the console or the keyboard.
    Demo(demo::Demo),
    /// Inject a fault into `meridian dev --faults`, repair it, or show those in effect.
    Fault(fault::Fault),
    /// Run a scenario file on simulated servers, deterministically. Exits with 1 if it fails, and with 2 if the file is invalid.
    Simulate(simulate::Simulate),
    /// Run a scenario file on real local clusters, with your own workers and tests. Exits with 1 if it fails, and with 2 if the
    /// file is invalid.
    Test(test::Test),
    /// Write the configuration and certificates of a new deployment: a folder for each place.
    Init(Box<cli::setup::Init>),
    /// List, renew and issue the certificates in the folders that `init` wrote, or rotate their CA.
    #[command(subcommand)]
    Certificates(cli::setup::Certificates),
    /// Prepare a further region or witness in the folders that `init` wrote.
    Extend(Box<cli::setup::Extend>),
    /// Run a cluster, or some of its services, from a configuration file.
    Server(server::Server),
    /// Run a witness: a quorum member without a cluster.
    Witness(witness::Witness),
    /// Validate a configuration file without starting a server.
    ValidateConfig(validate_config::ValidateConfig),
    /// Set up or update the schema of a database or index, or mark a database as restored from a backup.
    #[command(subcommand)]
    Schema(schema::Schema),
    /// Copy or back up a cluster's database.
    #[command(subcommand)]
    Store(stores::Stores),
    /// Copy a namespace, or some of its workflows, from a backup into a running cluster.
    ///
    /// The copy is a new namespace with a new id. It runs nothing until a pass with --activate, and acts only on its own
    /// workflows. An interrupted pass can be run again. Nothing is written to the backup.
    ImportBackup(Box<import_backup::ImportBackup>),
    /// Commands that call a running server.
    #[command(flatten)]
    Remote(Box<cli::Remote>),
    /// Print a shell completion script.
    Completions(completions::Completions),
    /// Write a manual page for each command.
    #[command(hide = true)]
    Manual(manual::Manual),
    /// Run one member for `dev --faults`, `demo` or `test`.
    #[command(hide = true, name = local_testbed::member::COMMAND)]
    Member(Box<dev::Member>),
}

#[cfg(test)]
mod tests {
    use clap::{CommandFactory, Parser};

    use super::*;

    #[test]
    fn the_commands_are_well_formed() {
        Cli::command().debug_assert();
    }

    #[test]
    fn documented_command_lines_parse() {
        for line in [
            "meridian dev",
            "meridian dev --clusters 3 --port 9000 --db-dir data --headless --log-level debug",
            "meridian dev -n shop --ip 0.0.0.0 -f dev.db --dynamic-config-value a.b=1 --search-attribute Tier=keyword",
            "meridian server start-dev -p 7000 --ui-port 3000 --log-format pretty --log-level never --sqlite-pragma a=b",
            "meridian demo --port 9000",
            "meridian server --config a.yaml",
            "meridian server --config a.yaml --services frontend,history",
            "meridian server --config a.yaml --service matching --service worker",
            "meridian validate-config a.yaml --output json",
            "meridian validate-config a.yaml --services history",
            "meridian cluster members --address 127.0.0.1:7233 -o json",
            "meridian cluster shards",
            "meridian cluster drain 10.0.0.1:7234",
            "meridian cluster resume host-1 --address 127.0.0.1:7233 -o json",
            "meridian cluster add c.example:7233 --patience 1h",
            "meridian cluster move a --to c --max-pause 2s",
            "meridian cluster retire a --force --yes",
            "meridian failover shop --to b --dry-run",
            "meridian failover shop --to b --forced --yes",
            "meridian failover shop --to b --max-pause 1.5s --catch-up 1h30m",
            "meridian replication conflicts shop",
            "meridian upgrade finalize -o json",
            "meridian migrate --from t.example:7233 -n shop -n bank --rate 50 --closed-within 7d --report report.json",
            "meridian migrate check --from t.example:7233 --all --from-tls-ca-path ca.pem --tls -o json",
            "meridian migrate report --all",
            "meridian import --from t.example:7233 --from-tls --namespace shop --activate --force",
            "meridian import --file history.json --workflow-id copy",
            "meridian import-backup --from a.db -n shop --as old --retention 30d --cluster a --cluster b --activate",
            "meridian store copy --from a.db --to b.db --shards 64",
            "meridian schema setup --store postgres://me@db/m",
            "meridian schema update --store postgres://me@db/m -o json",
            "meridian schema setup --store mysql://me@db/m",
            "meridian schema version --store postgres://me@db/m?sslmode=verify-full",
            "meridian status --address 127.0.0.1:7233",
            "meridian status --tls --tls-ca-path ca.pem --tls-cert-path c.pem --tls-key-path k.pem --tls-server-name a",
            "meridian cluster members --tls-disable-host-verification",
            "meridian failover default --to b --max-pause 500ms --catch-up 2m",
            "meridian failover default --to b --max-pause 5 --catch-up 30",
            "meridian failover default --to b --plan -o json",
            "meridian failover default --to b --force --yes -o json",
            "meridian failover default --abort",
            "meridian failover default --to b --force --without-quorum --yes",
            "meridian witness --config w.yaml",
            "meridian policy",
            "meridian policy default -o json",
            "meridian policy default --mode automatic --order a,b --detection fast --minimum-stay 10m --returns",
            "meridian policy default --mode manual --reason cost",
            "meridian apply -f policies.yaml --dry-run",
            "meridian drill run shop billing --to b --waves 2 --stay 1m --workers orders --workers mail=Probe",
            "meridian drill run shop --to b --forced --every 1h --times 3 --window Sat,Sun/02:00-04:00 --reason audit",
            "meridian drill run --evacuate a -n shop-* --label tier=gold --forced",
            "meridian drill schedule weekly --evacuate a --every 7d --window Sun/02:00-04:00",
            "meridian drill schedule once shop --to b",
            "meridian drill schedules",
            "meridian drill unschedule weekly",
            "meridian evacuate a --plan --to b -n shop-* --label tier=gold",
            "meridian evacuate a --force --yes --parallel 100",
            "meridian evacuate a --abort",
            "meridian failback a --watch -o json",
            "meridian group set pay bank shop",
            "meridian group delete pay",
            "meridian protect",
            "meridian unprotect bank shop",
            "meridian doctor -n shop --max-drill-age 30d",
            "meridian status --watch",
            "meridian status --exit-code",
            "meridian drill abort 20261221-101500-7f",
            "meridian drill list -o json",
            "meridian drill show 20261221-101500-7f --html evidence.html",
            "meridian quorum status -o json",
            "meridian quorum add b",
            "meridian quorum add --witness w.example:7300",
            "meridian quorum remove w",
            "meridian quorum pause --reason maintenance",
            "meridian quorum pause -n default",
            "meridian quorum resume",
            "meridian quorum journal",
            "meridian completions zsh",
            "meridian manual pages",
            "meridian workflow tree -n default -w order-1",
            "meridian workflow divergence -n default -w order-1",
            "meridian replication report default --won-by 2 -o json",
            "meridian replication verify default --to b --patience 30 -o json",
            "meridian replication verify default --patience 3s",
            "meridian replication returned default --gap 72h -w order-1 -o json",
            "meridian replication returned default --close --yes",
            "meridian replication quarantine list -n default --cluster b -o json",
            "meridian replication quarantine show 1-16777300",
            "meridian replication quarantine retry --task 1-16777300 --task 2-7",
            "meridian replication quarantine skip --from listing.json --dry-run",
            "meridian replication quarantine skip -n default --workflow-id order-1 --run-id r --yes",
            "meridian --output json workflow tree -n default -w order-1 -r 3d3a2c5e-0000-4000-8000-000000000000",
        ] {
            Cli::try_parse_from(line.split(' ')).unwrap_or_else(|error| panic!("{line}: {error}"));
        }
        for line in ["meridian help", "meridian help failover", "meridian help replication quarantine retry"] {
            let help = Cli::try_parse_from(line.split(' ')).expect_err(line);
            assert_eq!(help.kind(), clap::error::ErrorKind::DisplayHelp, "{line}");
        }
        for line in [
            "meridian",
            "meridian help nothing",
            "meridian completions cmd",
            "meridian dev --clusters 0",
            "meridian dev --clusters 10",
            "meridian dev --db-dir data -f dev.db",
            "meridian dev --search-attribute Tier=Gold",
            "meridian dev --dynamic-config-value a.b=text",
            "meridian server start-dev --clusters 2",
            "meridian server --config a.yaml --services histories",
            "meridian status --tls-cert-path c.pem",
            "meridian cluster drain",
            "meridian cluster move a",
            "meridian import-backup --from a.db",
            "meridian import-backup --from a.db -n shop --force",
            "meridian store copy --from a.db --to b.db --shards 0",
            "meridian store backup --from a.db --to b.db --shards 8",
            "meridian failover default",
            "meridian failover default --to b --yes",
            "meridian failover default --to b --without-quorum",
            "meridian apply",
            "meridian drill run --to b",
            "meridian drill run shop",
            "meridian drill run shop --to b --times 3",
            "meridian drill run shop --to b --window night",
            "meridian drill run shop --evacuate a",
            "meridian evacuate a --label gold",
            "meridian evacuate a --watch --force",
            "meridian failback a --to b",
            "meridian group set pay",
            "meridian unprotect",
            "meridian quorum add",
            "meridian quorum add b --witness w:1",
            "meridian policy --mode automatic",
            "meridian policy --order a,b",
            "meridian failover default --to b --plan --force",
            "meridian failover default --to b --max-pause soon",
            "meridian replication returned",
            "meridian replication returned default --yes",
            "meridian replication returned default --gap 0",
        ] {
            Cli::try_parse_from(line.split(' ')).expect_err(line);
        }
    }
}
