"""The journal and the log of failovers name who gave a command."""

import asyncio
import base64
import json

import harness
from harness import expect

from .deployment import Deployment


def text_field(number, text):
    """A short string in protobuf's encoding, in which a key above 127 takes two bytes."""
    key = number << 3 | 2
    return bytes([key] if key < 128 else [key & 127 | 128, key >> 7]) + bytes([len(text)]) + text.encode()


class Authors(Deployment):
    async def call(self, at, method, message=b"", *headers):
        """Calls a method with the operator's certificate, and returns the encoded response."""
        (self.folder / "request").write_bytes(len(message).to_bytes(5) + message)
        options = ["--cert", "operator/tls.crt", "--key", "operator/tls.key", "--cacert", "operator/ca.crt"]
        options += [word for header in ("content-type: application/grpc", *headers) for word in ("-H", header)]
        options += ["--http2", "--noproxy", "*", "-sS", "--data-binary", "@request", "-o", "response"]
        url = f"https://127.0.0.1:{self.ports[at][0]}/meridian.{method}"
        await asyncio.to_thread(harness.run, harness.tool("curl"), *options, url, cwd=self.folder)
        return (self.folder / "response").read_bytes()

    async def until_journaled(self, at, who, **fields):
        async def check():
            deeds = json.loads(await self.output("meridian quorum journal -o json", at))["deeds"]
            found = [deed["who"] for deed in deeds if fields.items() <= deed.items()]
            expect(found[-1:] == [who], f"{deeds}")

        await self.eventually(f"{fields} by {who}", check)

    async def until_logged(self, at, who, count):
        async def check():
            log = await self.call(at, "timeline.v1.TimelineService/ListFailovers")
            expect(log.count(text_field(17, who)) == count, f"{log}")

        await self.eventually(f"{count} failovers by {who}", check)

    async def test_the_certificate_names_the_caller(self):
        await self.deploy()
        await self.until_journaled("b", "the configuration", kind="got a policy")

        # The standby forwards the command to the active cluster, whose caller is then the standby.
        await self.eventually("a failover", lambda: self.output("meridian failover shop --to b", "b"))
        await self.until_journaled("a", "operator", to="b")
        await self.until_logged("a", "operator", 1)

        await self.output("temporal operator namespace update -n shop --active-cluster a", "a")
        await self.until_journaled("b", "operator", to="a")
        await self.until_logged("b", "operator", 2)

        # The quorum does not govern this namespace, and the command does not go to the target.
        await self.output("temporal operator namespace create -n bank --global --cluster a --cluster b", "a")
        await self.eventually("bank", lambda: self.output("meridian failover bank --to b --plan", "b"))
        await self.output("temporal operator namespace update -n bank --active-cluster b", "a")
        await self.until_logged("b", "operator", 3)

        claimed = f"meridian-author-bin: {base64.b64encode(b'somebody else').decode()}"
        await self.call("a", "quorum.v1.QuorumService/SetPaused", b"\x10\x01" + text_field(3, "a claim"), claimed)
        await self.until_journaled("b", "operator", why="a claim")
        await self.output("meridian quorum resume", "a")

        await self.until_healthy()
        self.kill("a")
        await self.until_journaled("b", "the quorum", to="b")
        await self.until_logged("b", "the quorum", 1)
