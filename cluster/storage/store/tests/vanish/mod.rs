//! A network namespace that simulates a separate machine, on which a process writes until the machine vanishes.

use std::{fs::File, process::Command};

use crate::kill::Acknowledged;

/// The machine's network namespace, which is deleted on drop.
pub(crate) struct Machine {
    name: String,
    network: String,
    _interfaces: File,
}

impl Machine {
    /// Create a machine that can reach this one.
    pub(crate) fn new() -> Self {
        let number = std::process::id();
        // The address range reserved for benchmarking, which is otherwise unused.
        let machine = Self {
            name: format!("gone{number}"),
            network: format!("198.18.{}", number % 256),
            _interfaces: scratch_ports::change_interfaces(),
        };
        let Self { name, network, .. } = &machine;
        let steps = [
            format!("netns add {name}"),
            format!("link add {name} type veth peer name eth0 netns {name}"),
            format!("address add {network}.1/30 dev {name}"),
            format!("link set {name} up"),
            format!("-netns {name} address add {network}.2/30 dev eth0"),
            format!("-netns {name} link set eth0 up"),
        ];
        assert!(steps.iter().all(|step| ip(step)), "cannot run: a network namespace needs root and iproute2");
        machine
    }

    /// The address of this host as seen from the machine.
    pub(crate) fn server(&self) -> String {
        format!("{}.1", self.network)
    }

    /// Run the test `child` on the machine, writing to `location`, and cut its network in the middle of that. Nothing that
    /// it sends afterwards arrives, not even the closing of its connections.
    pub(crate) fn write_and_vanish(&self, location: &str) -> Acknowledged {
        let mut command = Command::new("ip");
        command.args(["netns", "exec", &self.name]).arg(std::env::current_exe().expect("this test"));
        let mut all = Acknowledged::default();
        all.by_child(command, location, 200, || assert!(ip(&format!("link set {} down", self.name))));
        all
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        let _ = (ip(&format!("link delete {}", self.name)), ip(&format!("netns delete {}", self.name)));
    }
}

fn ip(arguments: &str) -> bool {
    let output = Command::new("ip").args(arguments.split(' ')).output();
    output.is_ok_and(|output| output.status.success())
}
