//! The program stands in for `temporal server start-dev`.

use std::{path::Path, process::Command};

use tests::{cli, provision, server::Server, wait};

#[test]
fn the_python_sdks_test_environment_runs_a_workflow() {
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("sdk/python/start_local.py");
    let output = Command::new(provision::python().get_program())
        .arg(script)
        .arg(provision::meridian())
        .output()
        .expect("run Python");
    let (out, err) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success() && out.contains("Hello, Meridian; 1 in shop"), "{}: {out}{err}", output.status);
}

#[test]
fn the_options_of_start_dev_take_effect_and_survive_a_restart() {
    let options = "-n shop --ip localhost -f dev.db --search-attribute Tier=Keyword --dynamic-config-value limit.blobSize.error=200";
    let mut server = Server::meridian("dev-options", 2, &Vec::from_iter(options.split(' ')));
    let address = server.address(0).to_owned();
    let start = |id: &str, input: &str| {
        let line = format!(
            "workflow start -n shop --type=T --task-queue=q -w {id} --search-attribute Tier=\"gold\" --input \"{input}\""
        );
        cli::temporal(&address, &Vec::from_iter(line.split(' ')))
    };
    let _ = start("small", "x").ok();
    assert!(start("large", &"x".repeat(300)).refused().contains("exceeds"));
    server.kill();
    server.restart();
    wait::until("the workflow in b", || {
        let listed = cli::temporal(server.address(1), &["workflow", "list", "-n", "shop", "-q", "Tier = 'gold'"]);
        if listed.out.contains("small") { Ok(()) } else { Err(listed) }
    });
    assert!(["dev.db", "dev.db.b"].iter().all(|file| server.folder().join(file).exists()));
    let refusal =
        cli::meridian(&["server", "start-dev", "--dynamic-config-value", "limit.blobSize.error=\"big\""]).refused();
    assert!(refusal.contains("--dynamic-config-value limit.blobSize.error"), "{refusal}");
}
