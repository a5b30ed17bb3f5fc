"""Runs the services of the Compose files, as `docker-compose config` resolves them."""

import contextlib
import json
import os
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from system.deploy.container import ENTRY_POINT, USER_ID, Container, ContainerSpec, Mount
from system.deploy.load import TOPIC, load
from system.deploy.network import ContainerNetwork
from system.harness.process import TESTS, run, wait_until


class Project:
    """The services of a Compose file. A service's name resolves only while its container exists."""

    def __init__(self, services: dict[str, Any], binary: Path, work: Path):
        self.services, self.binary, self.work = services, binary, work
        self.addresses: dict[str, str] = {}
        self.network = ContainerNetwork(work, lambda name: [self.addresses[name]] if name in self.addresses else [])

    def publish_ports(self) -> None:
        def publish(name: str, port: dict[str, Any]) -> None:
            address = (port["host_ip"], int(port["published"]))
            self.network.publish(address, lambda: (ip, port["target"]) if (ip := self.addresses.get(name)) else None)

        for name, service in self.services.items():
            for port in service["ports"]:
                publish(name, port)

    def mount(self, volume: dict[str, str]) -> Mount:
        # A new named volume gets the owner of its mount point in the image.
        (path := self.work / volume["source"]).mkdir(exist_ok=True)
        os.chown(path, USER_ID, USER_ID)
        return Mount(path, volume["target"])

    @contextlib.contextmanager
    def container(self, name: str) -> Iterator[Container]:
        service = self.services[name]
        mounts = [self.mount(volume) for volume in service["volumes"]]
        spec = ContainerSpec(service["hostname"], [ENTRY_POINT], service["environment"], mounts)
        with self.network.attach() as (address, namespace):
            self.addresses[name] = address
            container = Container(
                self.work / f"{name}-{address}", spec, self.binary, namespace, self.network.resolv_conf
            )
            try:
                container.start()
                yield container
            finally:
                container.kill(may_have_exited=True)
                del self.addresses[name]

    def is_healthy(self, container: Container) -> bool:
        container.assert_running()
        kind, *command = self.services[container.spec.hostname]["healthcheck"]["test"]
        assert kind == "CMD"
        return container.exec(*command).returncode == 0

    @contextlib.contextmanager
    def up(self) -> Iterator[list[Container]]:
        """Does what `docker compose up --wait` does, and at the end what `docker compose down` does."""
        with contextlib.ExitStack() as stack:
            containers = [stack.enter_context(self.container(name)) for name in self.services]
            wait_until("all containers are healthy", lambda: all(map(self.is_healthy, containers)), interval_s=0.3)
            yield containers
            for container in containers:
                container.terminate()
            for container in containers:
                container.wait_for_clean_exit()


@pytest.fixture
def project(request, programs, binary, work) -> Iterator[Project]:
    file = TESTS.parent / "deploy/compose" / request.param
    config = run(programs.deployment_tool("docker-compose"), "--file", file, "config", "--format", "json")
    project = Project(json.loads(config)["services"], binary, work)
    with project.network:
        project.publish_ports()
        yield project


@pytest.mark.parametrize("project", ["one-node.yaml", "three-nodes.yaml"], indirect=True)
def test_host_and_containers_reach_the_cluster_whose_records_survive_new_containers(project, terminal):
    # This terminal is on the host, so it cannot resolve the names of the services.
    with project.up() as containers:
        terminal.run(f"chronik topic create {TOPIC} -p 3 && chronik doctor")
        (partition, *_) = json.loads(terminal.run(f"chronik topic describe {TOPIC} --output json"))[0]["partitions"]
        assert len(partition["isr"]) == len(containers)
        with load(terminal, {"bootstrap.servers": "127.0.0.1:9092"}):
            assert "kafka_brokers" in terminal.run("curl --fail --silent http://127.0.0.1:9644/metrics")
        produced = containers[0].exec("sh", "-c", "echo hello | chronik produce greetings && chronik doctor")
        assert produced.returncode == 0, produced.stdout + produced.stderr
    with project.up() as containers:
        assert containers[-1].exec("chronik", "consume", "greetings", "-e").stdout == "hello\n"


@pytest.mark.parametrize("project", ["three-nodes.yaml"], indirect=True)
def test_node_is_unhealthy_until_the_cluster_has_formed(project):
    with project.container("chronik-1") as first:
        wait_until("the node waits for the others", lambda: first.log_lines("waiting to join or form a cluster"))
        assert not project.is_healthy(first)


@pytest.mark.quick
def test_deployment_files_name_the_image_of_this_version(binary):
    version, deploy = run(binary, "--version").split()[1], TESTS.parent / "deploy"
    assert f"appVersion: {version}\n" in (deploy / "helm/chronik/Chart.yaml").read_text()
    for name in ("one-node.yaml", "three-nodes.yaml"):
        assert f"localhost/chronik:{version}}}" in (deploy / "compose" / name).read_text()
