#!/usr/bin/env python3
"""What `--save` keeps when all nodes stop, and what it costs beside Redis with `appendfsync everysec`.

    cargo build --release && node/benches/saving.py target/release/swimring [--only NAME] [--rounds N] [--seed N]

Needs Linux; `rate` and `reload` need redis-server and redis-benchmark. Exits with 1 if a scenario breaks a promise.
`kill -9` leaves the page cache intact: a real power cut also loses the write that the disk has not finished.
"""
import argparse
import collections
import contextlib
import glob
import json
import os
import random
import shutil
import signal
import socket
import statistics
import subprocess
import sys
import tempfile
import threading
import time

NAMES = "abcde"
VALUES = 100_000
# The first keys are never changed, so any "not there" for one of them is wrong.
STABLE = 10_000
WRITES_PER_SECOND = 1_000
START_TIMEOUT = 120


class Refusal(str):
    """The code of an error reply."""


class Client:
    def __init__(self, port):
        self.socket = socket.create_connection(("127.0.0.1", port), timeout=START_TIMEOUT)
        self.replies = self.socket.makefile("rb")

    def pipeline(self, commands):
        self.socket.sendall("".join(f"{command}\r\n" for command in commands).encode())
        return [self.read() for _ in commands]

    def ask(self, command):
        return self.pipeline([command])[0]

    def insist(self, commands):
        """Repeats the commands that are refused."""
        replies, deadline = self.pipeline(commands), time.monotonic() + START_TIMEOUT
        while refused := [at for at, reply in enumerate(replies) if isinstance(reply, Refusal)]:
            assert time.monotonic() < deadline, f"{commands[refused[0]][:20]}: still {replies[refused[0]]}"
            time.sleep(0.02)
            for at, reply in zip(refused, self.pipeline([commands[at] for at in refused])):
                replies[at] = reply
        return replies

    def read(self):
        line = self.replies.readline().decode()
        if not line.endswith("\n"):
            raise ConnectionResetError
        if line[0] == "$":
            return None if line[1] == "-" else self.replies.read(int(line[1:]) + 2)[:-2].decode()
        return Refusal(line[1:].split()[0]) if line[0] == "-" else line[1:-2]


def free_port(kind):
    with socket.socket(type=kind) as free:
        free.bind(("127.0.0.1", 0))
        return free.getsockname()[1]


def in_thread(function, *arguments):
    thread = threading.Thread(target=function, args=arguments, daemon=True)
    thread.start()
    return thread


def batches(count, size=1_000):
    return (range(first, min(first + size, count)) for first in range(0, count, size))


class Servers(contextlib.AbstractContextManager):
    """Processes by name, in a temporary directory."""

    def __init__(self):
        self.directory, self.processes, self.ports = tempfile.mkdtemp(prefix="swimring-saving-"), {}, {}

    def __exit__(self, *_):
        self.stop(signal.SIGKILL)
        shutil.rmtree(self.directory)

    def stop(self, how, names=None):
        """Returns the time at which the last process got the signal."""
        processes = [self.processes.pop(name) for name in names or list(self.processes)]
        for process in processes:
            process.send_signal(how)
        signalled = time.monotonic()
        codes = [process.wait() for process in processes]
        assert how == signal.SIGKILL or not any(codes), f"exit codes {codes}"
        return signalled


class Cluster(Servers):
    def __init__(self, program, names, options="", saves=True):
        super().__init__()
        self.program, self.names, self.options, self.saves = program, names, options, saves
        self.gossip = {name: f"127.0.0.1:{free_port(socket.SOCK_DGRAM)}" for name in names}
        self.run("certs ca --cluster bench --out ca")
        for name in names:
            self.run(f"certs issue --ca ca --name {name} --out {name}")

    def run(self, line):
        done = subprocess.run([self.program, *line.split()], cwd=self.directory, capture_output=True, text=True)
        assert done.returncode == 0, f"{line}: {done.stdout}{done.stderr}"

    def saved(self, name):
        return f"{self.directory}/{name}.saved"

    def start(self, names=None, weights=None):
        for name in names or self.names:
            line = f"node --identity {name} --admin ./{name}.sock --listen {self.gossip[name]} --listen-calls 127.0.0.1:0"
            line += f" --seed {','.join(self.gossip.values())} --expect {len(self.names)}" if len(self.names) > 1 else ""
            line += f" --redis 127.0.0.1:0 --weight {(weights or {}).get(name, 1)} --log-format json {self.options}"
            line += f" --save {name}.saved" if self.saves else ""
            with open(f"{self.directory}/{name}.log", "a") as log:
                self.processes[name] = subprocess.Popen([self.program, *line.split()], cwd=self.directory, stdout=subprocess.PIPE, stderr=log)
        for name in names or self.names:
            listening = self.processes[name].stdout.readline()
            assert listening, open(f"{self.directory}/{name}.log").read()
            self.ports[name] = int(json.loads(listening)["redis"].split(":")[1])

    def settle(self):
        if len(self.names) > 1:
            self.run(f"check --wait 60 --admin ./{min(self.processes)}.sock")


class Redis(Servers):
    """The server `a`, and its replicas."""

    def __init__(self, names, saves=True):
        super().__init__()
        self.saves, self.ports = saves, {name: free_port(socket.SOCK_STREAM) for name in names}

    def start(self):
        for name, port in self.ports.items():
            line = f"redis-server --bind 127.0.0.1 --port {port} --repl-diskless-sync-delay 0 --appenddirname {name}.saved"
            line += " --appendonly yes --appendfsync everysec" if self.saves else ""
            line += f" --replicaof 127.0.0.1 {self.ports['a']}" if name != "a" else ""
            self.processes[name] = subprocess.Popen([*line.split(), "--save", ""], cwd=self.directory, stdout=subprocess.DEVNULL)
            self.wait_for(name, "loading:" if name == "a" else "link_status:up")

    def wait_for(self, name, part):
        while True:
            with contextlib.suppress(ConnectionError):
                if part in Client(self.ports[name]).ask("INFO"):
                    return
            time.sleep(0.02)

    def settle(self):
        self.wait_for("a", "aof_rewrite_in_progress:0")


class Trial:
    """Writes to a cluster, stops it, and compares what comes back with what was acknowledged."""

    def __init__(self, cluster, seed):
        self.cluster, self.random = cluster, random.Random(seed)
        # For each key, its values since the last check (None: deleted), each with the time of its acknowledgement, if any.
        self.history = [[("first".ljust(100, "."), float("-inf"))] for _ in range(VALUES)]
        self.counts, self.answers, self.ages, self.starts = collections.Counter(), collections.Counter(), [], []
        self.stopped, self.written_for = 0, 0
        cluster.start()
        cluster.settle()
        client = Client(cluster.ports["a"])
        for keys in batches(VALUES):
            client.insist([f"SET {key} {self.history[key][0][0]}" for key in keys])

    def write(self, port, keys, pause, seed):
        """Writes until the node closes the connection. A fifth of the writes are deletions."""
        client, draw, due = Client(port), random.Random(seed), time.monotonic()
        with contextlib.suppress(ConnectionError):
            while True:
                key, value = draw.choice(keys), None if draw.random() < 0.2 else f"{draw.getrandbits(64):.<100}"
                self.history[key].append((value, None))
                if not isinstance(client.ask(f"SET {key} {value}" if value else f"DEL {key}"), Refusal):
                    self.history[key][-1] = (value, time.monotonic())
                due += pause
                time.sleep(max(0, due - time.monotonic()))

    def write_and_stop(self, how, one_by_one=False):
        names, begun = list(self.cluster.processes), time.monotonic()
        shares = ((self.cluster.ports[name], range(STABLE + at, VALUES, len(names))) for at, name in enumerate(names))
        writers = [in_thread(self.write, *share, len(names) / WRITES_PER_SECOND, self.random.random()) for share in shares]
        time.sleep(self.random.uniform(1.5, 2.5))
        for group in self.random.sample(names, len(names)) if one_by_one else [names]:
            self.stopped = self.cluster.stop(how, group)
        self.written_for += self.stopped - begun
        for writer in writers:
            writer.join()

    def probe(self, port, answers, done):
        client, draw = Client(port), random.Random(port)
        while not done.wait(0.005):
            reply = client.ask(f"GET {draw.randrange(STABLE)}")
            answers.append(reply if isinstance(reply, Refusal) else "value" if reply else "not there")

    @contextlib.contextmanager
    def starting(self, names=NAMES, weights=None):
        """Starts nodes, and reads from them until the block ends."""
        self.begun, answers, done = time.monotonic(), [], threading.Event()
        self.cluster.start(names, weights)
        probes = [in_thread(self.probe, self.cluster.ports[name], answers, done) for name in names]
        yield
        done.set()
        for probe in probes:
            probe.join()
        self.answers.update(answers)

    def read_all(self):
        client = Client(self.cluster.ports[self.random.choice(list(self.cluster.processes))])
        client.insist(["GET 0"])
        self.starts.append(time.monotonic() - self.begun)
        return [value for keys in batches(VALUES) for value in client.insist([f"GET {key}" for key in keys])]

    def check(self):
        ages = [0]
        for key, found in enumerate(self.read_all()):
            history = self.history[key]
            kept = max((at for at, (value, _) in enumerate(history) if value == found), default=-1)
            lost = [(value, self.stopped - when) for value, when in history[kept + 1:] if when is not None]
            ages += [age for _, age in lost]
            if any(age >= 1 for _, age in lost) and max(ages[:-len(lost)]) < 1:
                print(f"key {key} is {found!s:.20}, after {[(f'{value!s:.20}', when and when - self.stopped) for value, when in history]}")
            self.counts["acknowledged"] += sum(when is not None for _, when in history[1:])
            self.counts["lost"] += len(lost)
            self.counts["resurrected"] += found is not None and any(value is None and age >= 1 for value, age in lost)
            # A lost write may be on the disk of a node that starts later. It is still the newest version then.
            self.history[key] = [(found, float("-inf")), *((value, None) for value, _ in history[kept + 1:])]
        self.ages.append(max(ages))

    def restart(self, names=NAMES, weights=None):
        with self.starting(names, weights):
            self.check()


def kill(trial, _):
    trial.write_and_stop(signal.SIGKILL)
    trial.restart()


def term(trial, _, one_by_one=False):
    trial.write_and_stop(signal.SIGTERM, one_by_one)
    trial.restart()


def wiped(trial, _):
    trial.cluster.settle()
    trial.write_and_stop(signal.SIGKILL)
    shutil.rmtree(trial.cluster.saved(trial.random.choice(NAMES)))
    trial.restart()


def without(trial, absent, copies_files=False):
    """The cluster goes on without some nodes. They return after the next cut, with files that are out of date."""
    trial.cluster.settle()
    trial.write_and_stop(signal.SIGKILL)
    for source, target in zip(absent if copies_files else "", NAMES):
        shutil.copytree(trial.cluster.saved(source), trial.cluster.saved(target), dirs_exist_ok=True)
    trial.restart([name for name in NAMES if name not in absent])
    kill(trial, None)


def resume(trial, _):
    """Values that only the two absent nodes have are missing, until these start."""
    trial.cluster.settle()
    trial.write_and_stop(signal.SIGKILL)
    with trial.starting("abc"):
        time.sleep(5)
    trial.cluster.run("data resume --admin ./a.sock")
    trial.counts["missing after resume"] += trial.read_all()[:STABLE].count(None) * VALUES // STABLE
    trial.cluster.start("de")
    trial.cluster.settle()
    trial.check()


def early(trial, arguments):
    trial.write_and_stop(signal.SIGKILL)
    first, *others = trial.random.sample(NAMES, len(NAMES))
    with trial.starting(first):
        time.sleep(arguments.early)
        trial.restart(others)


def weights(trial, _):
    trial.write_and_stop(signal.SIGKILL)
    trial.restart(weights={name: trial.random.randint(1, 8) for name in NAMES})


SCENARIOS = {
    "kill": kill,
    "term": term,
    "term-in-turn": lambda trial, _: term(trial, _, one_by_one=True),
    "wiped": wiped,
    "four": lambda trial, _: without(trial, "e"),
    "three-two-copies": lambda trial, _: without(trial, "de"),
    "three-with-files": lambda trial, _: without(trial, "de", copies_files=True),
    "three-resume": resume,
    "early": early,
    "weights": weights,
}


def run_scenario(name, arguments):
    """Returns whether all promises were kept."""
    with Cluster(arguments.program, NAMES, "--copies 2" if name == "three-two-copies" else "") as cluster:
        trial = Trial(cluster, arguments.seed)
        try:
            for _ in range(arguments.rounds or (20 if name == "kill" else 2)):
                SCENARIOS[name](trial, arguments)
        finally:
            for log in glob.glob(f"{cluster.directory}/*.log") if arguments.logs else []:
                os.makedirs(f"{arguments.logs}/{name}", exist_ok=True)
                shutil.copy(log, f"{arguments.logs}/{name}")
    is_durable = trial.counts["lost"] == 0 if name.startswith("term") else max(trial.ages) < 1
    is_good = is_durable and set(trial.answers) <= {"value", "LOADING"}
    print(f"{name:<17}{'ok' if is_good else 'FAILED':<7}{trial.counts['acknowledged'] / trial.written_for:.0f} writes/s {dict(trial.counts)}")
    print(f"    oldest lost write at each start, s: {' '.join(f'{age:.2f}' for age in trial.ages)}")
    print(f"    served after {statistics.median(trial.starts):.1f} s, at most {max(trial.starts):.1f} s; answers meanwhile {dict(trial.answers)}", flush=True)
    return is_good


def rate(arguments):
    """Three nodes with one copy, and Redis with one replica: each with and without saving, in turn."""
    with contextlib.ExitStack() as stack:
        contenders = {
            "swimring": [stack.enter_context(Cluster(arguments.program, "abc", saves=saves)) for saves in (False, True)],
            "redis": [stack.enter_context(Redis("ab", saves)) for saves in (False, True)],
        }
        for servers in sum(contenders.values(), []):
            servers.start()
            servers.settle()

        def measure(servers, options):
            line = f"redis-benchmark -p {servers.ports['a']} -t set -c 50 -r 100000 -d 128 --csv {options}"
            rows = subprocess.run(line.split(), capture_output=True, text=True, check=True).stdout
            return float(rows.splitlines()[-1].split('"')[3])

        for name, options in {"set": "-n 50000", "set-16": "-n 300000 -P 16"}.items():
            rounds = [[[measure(servers, options) for servers in pair] for pair in contenders.values()] for _ in range(arguments.rounds or 5)]
            for who, pairs in zip(contenders, zip(*rounds)):
                (plain, saving), ratios = map(statistics.median, zip(*pairs)), [saving / plain for plain, saving in pairs]
                spread = f"x{statistics.median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f})"
                print(f"{name:<7}{who:<9}{plain:7.0f}/s   saving {saving:7.0f}/s   {spread}", flush=True)
    return True


def reload(arguments, count=1 << 20):
    """One node beside one Redis, with 1 GiB in values of 1 KiB. The files stay in the page cache."""
    value = random.Random(arguments.seed).randbytes(512).hex()
    with Cluster(arguments.program, "a", "--max-memory 2GiB --max-entries 2000000") as ours, Redis("a") as theirs:
        for who, servers in {"swimring": ours, "redis": theirs}.items():
            servers.start()
            client, seconds = Client(servers.ports["a"]), []
            for keys in batches(count):
                client.insist([f"*3\r\n$3\r\nSET\r\n$7\r\n{key:07}\r\n$1024\r\n{value}" for key in keys])
            servers.settle()
            time.sleep(2)
            for _ in range(arguments.rounds or 3):
                servers.stop(signal.SIGKILL)
                begun = time.monotonic()
                servers.start()
                client = Client(servers.ports["a"])
                assert client.insist([f"GET {count - 1}"]) == [value], f"{who} has lost the last value"
                seconds.append(time.monotonic() - begun)
                assert client.ask("DBSIZE") == str(count), f"{who} has lost values"
            peak = int(open(f"/proc/{servers.processes['a'].pid}/status").read().split("VmHWM:")[1].split()[0]) >> 10
            print(f"reload {who:<9}served after {' '.join(f'{took:.2f}' for took in seconds)} s, peak memory {peak} MiB", flush=True)
            servers.stop(signal.SIGKILL)
    return True


def main():
    measurements = {"rate": rate, "reload": reload}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", type=os.path.abspath)
    parser.add_argument("--only", choices=[*SCENARIOS, *measurements], nargs="+", default=[*SCENARIOS, *measurements])
    parser.add_argument("--rounds", type=int, help="by default 20 for kill, 5 for rate, 3 for reload, and 2 for the others")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--early", type=float, default=20, help="seconds by which one node starts before the others in `early`")
    parser.add_argument("--logs", help="directory in which to keep the logs of the scenarios")
    arguments = parser.parse_args()
    results = [measurements[name](arguments) if name in measurements else run_scenario(name, arguments) for name in arguments.only]
    sys.exit(not all(results))


if __name__ == "__main__":
    main()
