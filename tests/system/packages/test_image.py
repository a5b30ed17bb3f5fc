"""Tests the container image. umoci and rootless runc take the place of a container engine."""

import json
import os
import tarfile
from pathlib import Path
from typing import Any

import pytest

from system.harness.process import run
from system.harness.programs import require
from system.packages.release import DEBIAN_ARCHITECTURES, Release, unavailable
from system.packages.sandbox import WAIT_UNTIL_READY, Sandbox

KAFKA_VARIABLES = [
    "CLUSTER_ID=4L6g3nShT-eMCtK--X86sw",
    "KAFKA_NODE_ID=1",
    "KAFKA_PROCESS_ROLES=broker,controller",
    "KAFKA_LISTENERS=PLAINTEXT://:9092,CONTROLLER://:9093",
    "KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://127.0.0.1:9092",
    "KAFKA_CONTROLLER_LISTENER_NAMES=CONTROLLER",
    "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT",
    "KAFKA_CONTROLLER_QUORUM_VOTERS=1@127.0.0.1:9093",
    "KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR=1",
    "KAFKA_NUM_PARTITIONS=3",
]
RUNC = "runc --root runc-state --rootless true"


def test_container_with_kafka_variables_reads_a_record_back(release: Release, sandbox: Sandbox) -> None:
    _, _, round_trip = release.instructions("Container image")
    sandbox.add_tools("runc", "umoci")
    (sandbox.work / "layout").mkdir()
    unpack = f"umoci unpack --rootless --image layout:{release.version} bundle"
    sandbox.run(f"tar -xf {release.image.name} -C layout", unpack)

    path = sandbox.work / "bundle" / "config.json"
    config = json.loads(path.read_text())
    # A user without subordinate IDs can map only one ID into the container, and runc needs that ID to be 0.
    config["process"] |= {"terminal": False, "user": {"uid": 0, "gid": 0}}
    config["process"]["env"] += KAFKA_VARIABLES
    path.write_text(json.dumps(config))

    output = sandbox.run(
        f"{RUNC} run --bundle bundle chronik >&2 &",
        WAIT_UNTIL_READY,
        round_trip.replace("docker", RUNC),
        f"{RUNC} exec chronik /opt/kafka/bin/kafka-topics.sh --bootstrap-server 127.0.0.1:9092 --describe",
        # Testcontainers looks for the listening port in this way.
        f"{RUNC} exec chronik sh -c \"cat /proc/net/tcp* | awk '{{print \\$2}}' | grep -q ':{9092:04X}'\"",
        f"{RUNC} exec chronik grep -rq hello /var/lib/kafka/data",
        f"{RUNC} kill chronik TERM && wait $!",
    )
    assert output.startswith("hello\n")
    assert "PartitionCount: 3" in output


@pytest.mark.parametrize("volume", ["/bitnami", "/bitnami/kafka", "/bitnami/kafka/data"])
def test_records_survive_a_new_container_with_a_bitnami_volume(release: Release, sandbox: Sandbox, volume: str) -> None:
    sandbox.add_tools("runc", "umoci")
    for directory in ("layout", "bundle-volume"):
        (sandbox.work / directory).mkdir()
    unpack = f"umoci unpack --rootless --image layout:{release.version} bundle"
    sandbox.run(f"tar -xf {release.image.name} -C layout", unpack)
    path = sandbox.work / "bundle" / "config.json"
    config = json.loads(path.read_text())
    config["process"] |= {"terminal": False, "user": {"uid": 0, "gid": 0}}
    config["process"]["env"] += [name.replace("KAFKA_", "KAFKA_CFG_") for name in KAFKA_VARIABLES]
    # The image's own volumes are tmpfs mounts, so only this one outlives a container.
    config["mounts"].append({"destination": volume, "type": "bind", "source": "../bundle-volume", "options": ["rbind"]})
    path.write_text(json.dumps(config))

    def in_new_container(command: str) -> str:
        start, stop = f"{RUNC} run --bundle bundle chronik >&2 &", f"{RUNC} kill chronik TERM && wait $!"
        return sandbox.run(start, WAIT_UNTIL_READY, f"{RUNC} exec chronik sh -c '{command}'", stop)

    in_new_container("echo hello | chronik produce t")
    assert in_new_container("chronik consume t -e") == "hello\n"


def test_broker_works_as_the_unprivileged_user_of_the_image(release: Release, work: Path) -> None:
    if not release.is_native:
        pytest.skip("only the rootless sandbox can emulate another architecture")
    if os.geteuid() != 0:
        unavailable("running the image with its own user and file owners needs root")
    for tool in ("runc", "umoci"):
        require(tool)
    (work / "layout").mkdir()
    run("tar", "-xf", release.image, "-C", work / "layout")
    run("umoci", "unpack", "--image", f"layout:{release.version}", "bundle", cwd=work)

    path = work / "bundle" / "config.json"
    config = json.loads(path.read_text())
    round_trip = "echo hello | chronik produce t; chronik consume t -e"
    script = f"/etc/kafka/docker/run >&2 & chronik ready --wait 60s >&2; id -u; {round_trip}"
    config["process"] |= {"terminal": False, "args": ["sh", "-ec", script]}
    # umoci mounts a tmpfs on each volume, which would hide the directory's owner.
    config["mounts"] = [mount for mount in config["mounts"] if mount["destination"] != "/var/lib/kafka/data"]
    # A container engine provides this file, which resolves the advertised host name.
    (work / "bundle/rootfs/etc/hosts").write_text("127.0.0.1 localhost\n")
    path.write_text(json.dumps(config))
    runc = ["runc", "--root", "runc-state", "run", "--bundle", "bundle", f"chronik-image-{os.getpid()}"]
    assert run(*runc, cwd=work) == "1000\nhello\n"


def test_docker_manifest_describes_a_non_root_image(release: Release) -> None:
    def read(archive: tarfile.TarFile, name: str) -> Any:
        return json.load(archive.extractfile(name) or pytest.fail(f"{name} is not a file"))

    files: dict[str, tarfile.TarInfo] = {}
    with tarfile.open(release.image) as archive:
        (manifest,) = read(archive, "manifest.json")
        config = read(archive, manifest["Config"])
        for name in manifest["Layers"]:
            with tarfile.open(fileobj=archive.extractfile(name)) as layer:
                files |= {member.name.removeprefix("./"): member for member in layer}

    load, start, _ = release.instructions("Container image")
    assert (load.split()[-1], [start.split()[-1]]) == (release.image.name, manifest["RepoTags"])
    assert config["architecture"] == DEBIAN_ARCHITECTURES[release.arch]
    assert config["config"]["User"] == "1000:1000"
    owned = {name for name, member in files.items() if member.uid == 1000}
    bitnami = {"bitnami", "bitnami/kafka", "bitnami/kafka/data"}
    assert owned == {"etc/kafka/secrets", "home/appuser", "mnt/shared/config", "var/lib/kafka/data", *bitnami}
    assert files["tmp"].mode == 0o1777
    assert [name for name, member in files.items() if member.mode & 0o6000 or not member.mode & 0o004] == []
    for name in ("etc/ssl/certs/ca-certificates.crt", "usr/share/doc/libc6/copyright", "var/lib/dpkg/status"):
        assert files[name].size > 0, name
