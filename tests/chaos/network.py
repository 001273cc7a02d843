"""The links between servers. Each direction of each link can fail on its own.

The members of a quorum share one address for each member. There is therefore one proxy in front of each server, and it
looks up which process has connected.
"""

import asyncio
import contextlib
import functools
from collections.abc import Callable, Iterable, Mapping
from pathlib import Path

# From one server to another.
Direction = tuple[str, str]


class Network:
    def __init__(self, process_ids: Callable[[], Mapping[str, int]]) -> None:
        self.process_ids = process_ids
        self.cuts: set[Direction] = set()
        self.stalls: set[Direction] = set()
        self.connections: dict[asyncio.StreamWriter, Direction] = {}

    async def listen(self, port: int, server: str, server_port: int) -> asyncio.Server:
        return await asyncio.start_server(functools.partial(self.accept, server, server_port), "127.0.0.1", port)

    def cut(self, directions: Iterable[Direction]) -> None:
        """Resets the connections that were opened in these directions, and rejects new ones."""
        self.cuts.update(directions)
        for end, direction in self.connections.items():
            if direction in self.cuts:
                end.transport.abort()

    def stall(self, directions: Iterable[Direction]) -> None:
        """Holds back the bytes that travel in these directions. Connections stay open."""
        self.stalls.update(directions)

    def heal(self) -> None:
        self.cuts.clear()
        self.stalls.clear()

    async def accept(self, server: str, port: int, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.closing(writer), contextlib.suppress(OSError, asyncio.CancelledError):
            client = self.client_of(writer)
            if client is None or (client, server) in self.cuts:
                return
            server_reader, server_writer = await asyncio.open_connection("127.0.0.1", port)
            self.connections[server_writer] = self.connections[writer] = (client, server)
            # The link may have been cut meanwhile.
            self.cut([])
            try:
                await asyncio.gather(
                    self.forward(reader, server_writer, (client, server)),
                    self.forward(server_reader, writer, (server, client)),
                )
            finally:
                del self.connections[server_writer], self.connections[writer]

    async def forward(self, source: asyncio.StreamReader, sink: asyncio.StreamWriter, direction: Direction) -> None:
        with contextlib.closing(sink), contextlib.suppress(OSError):
            while True:
                data = await source.read(1 << 16)
                while direction in self.stalls:
                    await asyncio.sleep(0.05)
                if not data or sink.is_closing():
                    return
                sink.write(data)
                await sink.drain()

    def client_of(self, connection: asyncio.StreamWriter) -> str | None:
        """The server that holds the other end of a connection."""
        ports = [f"{connection.get_extra_info(end)[1]:04X}" for end in ("peername", "sockname")]
        rows = (line.split() for line in Path("/proc/net/tcp").read_text().splitlines()[1:])
        sockets = {f"socket:[{row[9]}]" for row in rows if [row[1][-4:], row[2][-4:]] == ports}
        return next((name for name, pid in self.process_ids().items() if sockets & open_files(pid)), None)


def open_files(pid: int) -> set[str]:
    found = set()
    with contextlib.suppress(OSError):
        for descriptor in Path(f"/proc/{pid}/fd").iterdir():
            with contextlib.suppress(OSError):
                found.add(str(descriptor.readlink()))
    return found
