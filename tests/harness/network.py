"""The links between servers. Each direction of each link can fail on its own.

The members of a quorum share one address for each member. There is therefore one proxy in front of each server, and it
looks up which process has connected.
"""

import asyncio
import contextlib
import functools
import os
import socket
import stat
import struct
from collections.abc import Callable, Iterable, Mapping

from .cleanup import Owner, defer

# From one server to another.
Direction = tuple[str, str]
Address = tuple[str, int]

# From Linux's netlink.h, sock_diag.h and inet_diag.h.
NETLINK_SOCK_DIAG, NLM_F_REQUEST, SOCK_DIAG_BY_FAMILY, INODE_OFFSET = 4, 1, 20, 84


class Network:
    def __init__(self, process_ids: Callable[[], Mapping[str, int]]) -> None:
        self.process_ids = process_ids
        self.cuts: set[Direction] = set()
        self.stalls: set[Direction] = set()
        # The least time, in seconds, that bytes take in each direction.
        self.latency = 0.0
        self.connections: dict[asyncio.StreamWriter, Direction] = {}

    async def listen(self, owner: Owner, port: int, server: str, server_port: int) -> None:
        proxy = await asyncio.start_server(functools.partial(self.accept, server, server_port), "127.0.0.1", port)
        defer(owner, proxy.close)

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
                if self.latency:
                    await asyncio.sleep(self.latency)
                while direction in self.stalls:
                    await asyncio.sleep(0.05)
                if not data or sink.is_closing():
                    return
                sink.write(data)
                await sink.drain()

    def client_of(self, connection: asyncio.StreamWriter) -> str | None:
        """The server that holds the other end of a connection."""
        inode = socket_inode(connection.get_extra_info("peername"), connection.get_extra_info("sockname"))
        return next((name for name, pid in self.process_ids().items() if has_socket(pid, inode)), None)


def socket_inode(local: Address, remote: Address) -> int | None:
    """Looks up a TCP socket, as in sock_diag(7). Reading `/proc/net/tcp` for each connection is far too slow."""
    any_state = no_cookie = 0xFFFF_FFFF
    request = struct.pack("=BBxxI", socket.AF_INET, socket.IPPROTO_TCP, any_state)
    request += struct.pack("!HH16s16s", local[1], remote[1], socket.inet_aton(local[0]), socket.inet_aton(remote[0]))
    request += struct.pack("=4xII", no_cookie, no_cookie)
    header = struct.pack("=IHH8x", 16 + len(request), SOCK_DIAG_BY_FAMILY, NLM_F_REQUEST)
    with socket.socket(socket.AF_NETLINK, socket.SOCK_DGRAM, NETLINK_SOCK_DIAG) as kernel:
        kernel.send(header + request)
        response = kernel.recv(4096)
    (kind,) = struct.unpack_from("=4xH", response)
    return int(struct.unpack_from("=I", response, INODE_OFFSET)[0]) if kind == SOCK_DIAG_BY_FAMILY else None


def has_socket(pid: int, inode: int | None) -> bool:
    with contextlib.suppress(OSError), os.scandir(f"/proc/{pid}/fd") as descriptors:
        for descriptor in descriptors:
            with contextlib.suppress(OSError):
                if (status := descriptor.stat()).st_ino == inode and stat.S_ISSOCK(status.st_mode):
                    return True
    return False
