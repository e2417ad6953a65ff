"""Tests the exit code of tally.py, and that compat/run passes it on. No test starts a broker or a client."""

import shutil
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

HERE = Path(__file__).resolve().parent
PASS = "PASS 0.1 kcat: acks 1"
FAIL = "FAIL 0.1 kcat: acks 0: no record"
SKIP = "SKIP 0 dump: not in a cluster"
MISS = "MISS 0 tools: java is not installed"


class Tally(unittest.TestCase):
    def check(self, code: int, *lines: str, require: tuple[str, ...] = ()) -> str:
        command = [sys.executable, str(HERE / "tally.py")]
        command += [f"--require={pattern}" for pattern in require]
        done = subprocess.run(command, input="\n".join(lines), capture_output=True, text=True)
        self.assertEqual((done.returncode, done.stderr), (code, ""), done.stdout)
        return done.stdout

    def test_checks_that_do_not_apply_pass(self) -> None:
        go = '{"Action": "skip", "Test": "TestShareGroup", "Elapsed": 0}'
        output = self.check(0, PASS, SKIP, go, "test tls ... ignored")
        self.assertIn("1 passed, 0 failed, 3 skipped\n", output)

    def test_a_missing_tool_is_named(self) -> None:
        self.assertIn("could not run: tools: java is not installed", self.check(77, MISS, PASS))

    def test_a_failure_counts_more_than_a_missing_tool(self) -> None:
        self.check(1, PASS, FAIL)
        self.check(1, MISS, FAIL)
        self.check(1, FAIL, MISS)

    def test_no_check_at_all_fails(self) -> None:
        self.check(1, "# kcat")

    def test_each_required_pattern_must_match(self) -> None:
        self.check(0, PASS, require=("^kcat", "acks"))
        self.assertIn("matches 'codec'", self.check(1, PASS, require=("acks", "codec")))
        self.check(1, PASS, SKIP, require=("dump",))
        self.check(1, "PASS 0 kcat: the broker stops in order", require=("kcat",))

    def test_a_required_check_may_lack_its_tool(self) -> None:
        self.check(77, PASS, MISS, require=("tools: console producer",))


class Run(unittest.TestCase):
    def check(self, code: int, *arguments: str) -> str:
        """Runs compat/run without the languages of the clients."""
        with tempfile.TemporaryDirectory() as directory:
            Path(directory, "python3").symlink_to(sys.executable)
            for program in ("bash", "dirname", "mkdir", "timeout"):
                Path(directory, program).symlink_to(str(shutil.which(program)))
            command = [str(HERE / "run"), "--broker", "none", *arguments]
            variables = {"PATH": directory, "CACHE": directory}
            done = subprocess.run(command, env=variables, capture_output=True, text=True)
        self.assertEqual((done.returncode, done.stderr), (code, ""), done.stdout)
        return done.stdout

    def test_suites_without_their_language(self) -> None:
        output = self.check(77, "tools", "sarama", "kafkajs", "client")
        for line in ("tools: java", "sarama: go", "kafkajs: node", "client: cargo"):
            self.assertIn(f"could not run: {line} is not installed", output)

    def test_a_suite_that_does_not_apply(self) -> None:
        self.check(0, "dump")

    def test_a_pattern_without_a_check(self) -> None:
        self.check(1, "--require", "renamed", "dump")


if __name__ == "__main__":
    unittest.main()
