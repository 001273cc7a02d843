"""The faults and failovers of each mode. The seed chooses them; their exact timing is the machine's."""

import asyncio
import time
from dataclasses import dataclass
from random import Random
from typing import Literal

from harness import VERSION_INCREMENT, Failed, until

from .deployment import CLUSTERS, NAMESPACE, WITNESS, Deployment, other
from .load import Load


@dataclass(frozen=True)
class Fault:
    # `cut` and `stall` affect the link between the clusters, `isolate` and `mute` all links of the victim.
    kind: Literal["none", "kill", "freeze", "cut", "cut one way", "stall", "isolate", "mute"]
    victim: Literal["active", "standby", "either", "witness"] = "active"
    # A graceful failover starts just before the fault, a forced one after it. An automatic one is waited for.
    failover: Literal["none", "graceful", "forced", "automatic"] = "none"


WITH_QUORUM = [
    Fault("kill", failover="automatic"),
    Fault("freeze", failover="automatic"),
    Fault("isolate", failover="automatic"),
    Fault("mute"),
    Fault("cut"),
    Fault("cut one way", "either"),
    Fault("kill", "standby"),
    Fault("kill", "witness"),
    Fault("none", failover="graceful"),
]

MODES = {
    "graceful": [
        Fault("none", failover="graceful"),
        Fault("none", failover="graceful"),
        Fault("kill", "either"),
        Fault("kill", "either", "graceful"),
        Fault("freeze", "either", "graceful"),
        Fault("cut", "either", "graceful"),
        Fault("cut one way", "either", "graceful"),
        Fault("stall", "either", "graceful"),
    ],
    "forced": [
        Fault("none", failover="forced"),
        Fault("none", failover="graceful"),
        Fault("kill", "either"),
        Fault("kill", failover="forced"),
        Fault("freeze", failover="forced"),
        Fault("cut", failover="forced"),
        Fault("cut one way", failover="forced"),
        Fault("cut one way", "standby", "forced"),
        Fault("stall", failover="forced"),
    ],
    "automatic": WITH_QUORUM,
    "remote": WITH_QUORUM,
}


class Faults:
    def __init__(self, deployment: Deployment, load: Load, seed: int) -> None:
        self.deployment, self.load = deployment, load
        self.random = Random(f"faults {seed}")
        self.started = time.monotonic()
        # The failover versions that the namespace reached by other than a graceful failover.
        self.forced_versions: set[int] = set()

    def log(self, text: str) -> None:
        print(f"{time.monotonic() - self.started:6.1f} s  {text}", flush=True)

    async def run(self, count: int) -> None:
        """Injects faults one after another. None is repeated until all of the mode have occurred."""
        faults = MODES[self.deployment.mode]
        remaining: list[Fault] = []
        _, version = await self.deployment.agreement()
        for _ in range(count):
            await asyncio.sleep(self.random.uniform(1, 3))
            if self.deployment.mode == "remote":
                # Without one, no cluster may take over.
                await until("a synchronous replica", self.deployment.has_synchronous_replica)
            remaining = remaining or self.random.sample(faults, len(faults))
            fault = remaining.pop()
            await self.play(fault)
            await self.deployment.agreement()
            await self.load.progress()
            before, (_, version) = version, await self.deployment.agreement()
            # If the target does not confirm a graceful failover, the old cluster takes the namespace back by force.
            is_taken_back = version - before >= VERSION_INCREMENT
            if version > before and (fault.failover != "graceful" or is_taken_back):
                self.forced_versions.update(range(before + 1, version + 1))

    async def play(self, fault: Fault) -> None:
        active, _ = await self.deployment.agreement()
        standby, either = other(active), self.random.choice(CLUSTERS)
        victim = {"active": active, "standby": standby, "either": either, "witness": WITNESS}[fault.victim]
        handover = None
        if fault.failover == "graceful":
            handover = asyncio.create_task(self.hand_over(standby, self.random.choice(CLUSTERS)))
            await asyncio.sleep(self.random.uniform(0, 0.1))
        await self.inject(fault, victim)
        self.log(f"fault: {fault.kind}, victim: {victim}, active: {active}, failover: {fault.failover}")
        if fault.failover == "forced":
            await asyncio.sleep(self.random.uniform(0.2, 2))
            command = f"failover {NAMESPACE} --to {standby} --force --yes"
            await until("a forced failover", lambda: self.deployment.json(standby, command))
            self.log(f"forced failover to {standby}")
        elif fault.failover == "automatic":
            await until(f"{standby} to take over", lambda: self.is_active(standby))
            self.log(f"{standby} has taken over")
        await asyncio.sleep(self.random.uniform(1, 8 if WITNESS in self.deployment.servers else 5))
        await self.deployment.heal()
        self.log("healed")
        if handover:
            await handover

    async def inject(self, fault: Fault, victim: str) -> None:
        network = self.deployment.network
        outward = [(victim, server) for server in self.deployment.servers if server != victim]
        between = [(victim, other(victim)), (other(victim), victim)]
        match fault.kind:
            case "kill":
                await self.deployment.kill(victim)
            case "freeze":
                self.deployment.freeze(victim)
            case "cut":
                network.cut(between)
            case "cut one way":
                network.cut(between[:1])
            case "stall":
                network.stall(between[: self.random.choice([1, 2])])
            case "isolate":
                network.cut(outward + [(server, victim) for _, server in outward])
            case "mute":
                network.stall(outward)

    async def hand_over(self, target: str, asked: str) -> None:
        """A graceful failover, which the fault may cause to fail."""
        command = f"failover {NAMESPACE} --to {target} --catch-up 8s --max-pause 5s"
        code, _, err = await self.deployment.command(asked, command)
        outcome = f"exit code {code}: {' '.join(err.split())[-200:]}" if code else "done"
        self.log(f"graceful failover to {target}, sent to {asked}: {outcome}")

    async def is_active(self, cluster: str) -> None:
        active = (await self.deployment.namespace(cluster)).replication_config.active_cluster_name
        if active != cluster:
            raise Failed(f"{active} is active")
