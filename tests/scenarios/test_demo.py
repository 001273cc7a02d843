"""`meridian demo` kills a region and reports the cost: in a live view on a terminal, and as plain lines in a pipe."""

import contextlib
import os
import re
import signal
import termios
import threading
from subprocess import PIPE

import harness
from harness import eventually

from .case import Case

POINT = r"a is down; b took over after (\d+\.\d) s; (\d+) of ([\d,]+) writes lost"
HOME, RESTORED = "\x1b[1;1H", "\x1b[?1049l\x1b[?25h"
STYLE, CONTROL = r"\x1b\[[\d;]*m", r"\x1b\[[\d;?]*[A-Za-z]"


class Output:
    """Collects all that is written to a pipe or a terminal, so that the writer never waits."""

    def __init__(self, file):
        self.bytes = b""
        self.reader = threading.Thread(target=self.read, args=[file], daemon=True)
        self.reader.start()

    def read(self, file):
        with contextlib.suppress(OSError, ValueError):
            while chunk := os.read(file.fileno(), 65536):
                self.bytes += chunk

    def text(self):
        return self.bytes.decode(errors="replace")

    def screen(self):
        """The lines of the last complete frame."""
        frames = self.text().split(HOME)[1:-1]
        return re.sub(CONTROL, "", frames[-1]).split("\r\n") if frames else []

    def shows(self, pattern):
        def look():
            words = " ".join(" ".join(self.screen()).split())
            assert (found := re.search(pattern, words)), words
            return found

        return eventually(pattern, look)

    def has(self, pattern):
        def look():
            assert (found := re.search(pattern, self.text())), self.text()[-2000:]
            return found

        return eventually(pattern, look)


class Demo(Case):
    def start(self, **options):
        self.port = harness.free_port(self, [0, 10, 20, 100, 110, 120, 200, 210])
        command = [harness.meridian(), "demo", f"--port={self.port}"]
        self.process = harness.start(self, self.folder, *command, env=self.environment, **options)

    def start_in_pipe(self, **options):
        self.start(stdout=PIPE, stderr=self.enterContext((self.folder / "log").open("ab")), **options)
        return Output(self.enterContext(self.process.stdout))

    def start_on_terminal(self, **variables):
        self.keyboard, self.terminal = (self.enterContext(os.fdopen(end, "r+b", 0)) for end in os.openpty())
        termios.tcsetwinsize(self.terminal, (24, 80))
        self.modes = termios.tcgetattr(self.terminal)
        self.environment = {name: value for name, value in self.environment.items() if "COLOR" not in name}
        self.environment |= {"TERM": "xterm", **variables}
        self.start(stdin=self.terminal, stdout=self.terminal, stderr=self.terminal)
        return Output(self.keyboard)

    def assert_ends(self, code):
        eventually("the demo to end", lambda: self.process.poll() is not None)
        self.assertEqual(self.process.returncode, code)
        self.assert_nothing_is_left()

    def assert_terminal_is_restored(self, output):
        output.has(re.escape(RESTORED) + r"(?s:.*)Last write in")
        self.assertEqual(termios.tcgetattr(self.terminal), self.modes)

    def test_a_terminal_shows_the_failover_and_is_restored_by_ctrl_c(self):
        output = self.start_on_terminal()
        point = output.shows(POINT)
        self.assertEqual(point[2], "0")
        output.has(r"Region a will be killed in \d+ s")
        output.shows(r"region a down 0 writes/s .*region b active \d+ writes/s .*witness up .* Killed region a")
        self.assertRegex(output.text(), STYLE)

        termios.tcsetwinsize(self.terminal, (14, 32))
        eventually("a narrow view", lambda: max(map(len, output.screen())) < 32 and len(output.screen()) <= 14)
        output.shows(POINT)

        self.keyboard.write(b"a")
        output.has("Restarted region a")
        self.keyboard.write(b"\x03")
        self.assert_ends(0)
        self.assert_terminal_is_restored(output)
        self.assertIn(point[0], output.text().split(RESTORED)[1])

    def test_no_color_is_respected_and_sigterm_restores_the_terminal(self):
        output = self.start_on_terminal(NO_COLOR="1")
        output.shows(r"region [ab] active")
        self.process.send_signal(signal.SIGTERM)
        self.assert_ends(0)
        self.assert_terminal_is_restored(output)
        self.assertNotRegex(output.text(), STYLE)

    def test_a_pipe_gets_plain_lines(self):
        output = self.start_in_pipe()
        point = output.has(rf"\nKilled region a\.\n(?:.*\n)*{POINT}\n")
        self.assertEqual(point[2], "0")
        self.assertNotEqual(point[3], "0")
        self.process.send_signal(signal.SIGINT)
        self.assert_ends(0)
        output.has(r"Last write in b\. .* lost 0\.\n$")
        self.assertNotIn("\x1b", output.text() + self.read("log"))

    def test_a_write_that_the_survivor_lacks_is_counted(self):
        output = self.start_in_pipe(stdin=PIPE, bufsize=0)
        keys = self.enterContext(self.process.stdin)
        output.has("Console")

        def temporal(port, *words, fails=False):
            program = harness.PROVISIONED / "python/bin/temporal"
            options = [
                "-n",
                "shop",
                "-w",
                "order-0",
                f"--address=127.0.0.1:{port}",
                "--grpc-meta=xdc-redirection=false",
            ]
            return harness.run(program, "workflow", *words, *options, env=self.environment, fails=fails)

        eventually("the first workflow in b", lambda: "COMPLETED" in temporal(self.port + 100, "describe"))
        temporal(self.port, "delete", "--yes")
        eventually("its deletion in b", lambda: "not found" in temporal(self.port + 100, "describe", fails=True))
        keys.write(b"a\n")
        self.assertEqual(output.has(POINT)[2], "1")
        keys.write(b"q\n")
        self.assert_ends(1)
        self.assertIn("acknowledged writes were lost", self.read("log"))
