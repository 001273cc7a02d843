//! The published Java SDK, across a failover.

use std::io::{BufRead as _, BufReader, Write as _};

use tests::{
    cli,
    pair::{self, Keep},
    process::Process,
    provision, wait,
};

#[test]
fn a_workflow_goes_on_in_the_other_cluster_and_its_result_is_that_of_the_retry() {
    let mut java = Process::start(provision::java(), &provision::scratch("java").join("log"), true);
    let [mut a, b] = pair::start("java", Keep::OnDisk);
    pair::join(&a, &b);
    pair::register(&a, "shop");
    let attribute = "operator search-attribute create -n shop --name Customer --type Text";
    let _ = cli::temporal(a.address(0), &Vec::from_iter(attribute.split(' '))).ok();
    let (mut input, output) = java.pipes();
    let mut lines = BufReader::new(output).lines().map_while(Result::ok);
    let mut ask = |command: &str, address: &str| {
        writeln!(input, "{command} {address}").expect("it runs");
        lines.next().unwrap_or_else(|| java.log_tail())
    };
    assert_eq!(ask("begin", a.address(0)), "charged tea");
    wait::until_eq(&true, || cli::meridian_at(a.address(0), "failover shop --to b --plan").success);
    let _ = cli::meridian_at(a.address(0), "failover shop --to b").ok();
    a.kill();
    assert_eq!(ask("end", b.address(0)), "charged milk [tea, milk] done for acme");
    let found = cli::temporal(b.address(0), &["workflow", "count", "-n", "shop", "-q", "Customer = 'acme'"]).ok();
    assert_eq!(found.trim(), "Total: 2", "the value is indexed by its registered type");
}
