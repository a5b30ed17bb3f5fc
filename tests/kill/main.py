"""Crashes a real broker under load from real clients and checks that no acknowledged data is lost.

    main.py --self-test
    main.py --broker BINARY [--work DIR] [--only mixed|kill|power|full] [--seconds N] [--cycles N]
        [--power-cycles N] [--seed N]

Requires confluent-kafka. `power` and `full` require root, and `power` also requires loop devices. Prints one line per
check, then `N passed, N failed`. Exits with status 1 if a check failed.
"""

import argparse
import pathlib
import random
import shutil
import signal
import sys
import tempfile

import selftest
from tally import Tally

SCENARIOS = ("mixed", "kill", "power", "full")
# The interval is short so that logs are closed and reopened between faults.
CHECKPOINT_SETTING = "log.flush.offset.checkpoint.interval.ms=400"


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--self-test", action="store_true", help="test the checker itself, without a broker")
    parser.add_argument("--broker", type=pathlib.Path, help="path to the chronik binary")
    parser.add_argument(
        "--work", type=pathlib.Path, help="directory for data, logs and disk images [default: a temporary one]"
    )
    parser.add_argument("--only", choices=SCENARIOS, help="run only this scenario")
    parser.add_argument("--seconds", type=float, default=120, help="duration of the mixed load")
    parser.add_argument("--cycles", type=int, default=100)
    parser.add_argument("--power-cycles", type=int, default=10)
    parser.add_argument("--every", type=int, default=10, help="number of cycles between full verifications")
    parser.add_argument("--rate", type=int, default=400, help="records per second per producer")
    parser.add_argument("--seed", type=int, default=random.SystemRandom().randrange(1 << 32))
    options = parser.parse_args()
    tally = Tally()
    if options.self_test:
        selftest.run(tally)
        return tally.finish()
    if not options.broker:
        parser.error("--broker is required unless --self-test is given")
    options.broker = options.broker.resolve()
    # Turn SIGTERM into SystemExit so that cleanup code stops the broker and unmounts its disk.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    work = options.work or pathlib.Path(tempfile.mkdtemp(prefix="kill-"))
    print(f"     seed {options.seed}, logs in {work}", flush=True)
    work.mkdir(parents=True, exist_ok=True)
    for scenario in SCENARIOS if options.only is None else (options.only,):
        directory = work.resolve() / scenario
        run(scenario, tally, options, directory)
    return tally.finish()


def run(scenario: str, tally: Tally, options, directory: pathlib.Path) -> None:
    # These modules are imported here so that --self-test runs without the client libraries.
    import cycles
    import disk_full
    import mixed
    import mounts
    from broker import Broker

    mounts.unmount_below(directory)
    shutil.rmtree(directory, ignore_errors=True)
    directory.mkdir(parents=True)
    log = directory / "broker.log"
    rng = random.Random(f"{options.seed} {scenario}")
    if scenario == "mixed":
        with Broker(options.broker, directory / "data", log) as broker:
            # The rate is halved because the compacted topic and the consumer groups add a similar amount of load.
            mixed.run(tally, broker, options.seconds, options.rate // 2, rng)
    elif scenario == "kill":
        with Broker(options.broker, directory / "data", log, [CHECKPOINT_SETTING]) as broker:
            cycles.run(tally, broker, cycles.Kill(), options.cycles, options.every, options.rate, rng)
    elif scenario == "power":
        tally.check(
            "power cut: the scenario runs on a loop device", lambda: run_power_cuts(tally, options, directory, log, rng)
        )
    else:
        disk_full.run(tally, options.broker, directory)
    if tally.failed == 0:
        shutil.rmtree(directory, ignore_errors=True)


def run_power_cuts(tally, options, directory, log, rng) -> None:
    import cycles
    import mounts
    from broker import Broker

    with mounts.LoopExt4(directory, 512) as disk:
        # The default free space threshold is too high for this small disk: the broker would reject writes.
        settings = ["log.dirs.min.free.bytes=16777216", CHECKPOINT_SETTING]
        with Broker(options.broker, disk.root / "data", log, settings) as broker:
            cycles.run(tally, broker, mounts.PowerCut(disk), options.power_cycles, 5, options.rate, rng)


if __name__ == "__main__":
    sys.exit(main())
